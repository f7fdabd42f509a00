import pytest

from raftmon.setup.plugins.names import of_system, plain_spec


@pytest.mark.parametrize(
    "said",
    ["etcd@3.5.16", "etcd@v3.5.16", "etcd:v3.5.16", "etcd==3.5.16", "Etcd 3.5.16", "etcd-3.5.16", " etcd @ 3.5.16 "],
)
def test_a_release_is_named_as_people_do(said):
    assert plain_spec(said) == "etcd@3.5.16"


@pytest.mark.parametrize(
    ("said", "means"),
    [
        ("nats-server@2.10.x", "nats@2.10"),
        ("MariaDB", "galera"),
        ("kafka:latest", "kafka@latest"),
        ("hashicorp-raft", "hashicorp-raft"),
        ("hashicorp-raft@1.8.0", "hashicorp-raft@1.8.0"),
        ("./etcd-3.5", "./etcd-3.5"),
        ("etcd@", "etcd@"),
    ],
)
def test_other_names_and_paths(said, means):
    assert plain_spec(said) == means


def test_a_version_alone_is_one_of_the_system():
    assert [of_system(said, "nats") for said in ("2.10", "v2.10.27", "latest")] == [
        "nats@2.10",
        "nats@v2.10.27",
        "nats@latest",
    ]
    assert of_system("etcd@3.5.16", "nats") == "etcd@3.5.16"
    assert of_system("./2.10", "nats") == "./2.10"
