"""Consul issue 3489: a server does not sync the file with its node ID.

After a power cut soon after the first start, the file is empty. The server does not start until the file is removed.
"""

from raftmon.scenario import Scenario, Stage

SCENARIO = Scenario(
    title="after a power cut no server starts again",
    seen="every server exits, because its node-id file is empty",
    needs="a power cut of all servers soon after their first start",
    affected=("consul@1.8.7",),
    options={"node_id": "file"},
    control_options={"node_id": "given"},
    fixed="a node id on the command line (-node-id) avoids it",
    disks=True,
    report="https://github.com/hashicorp/consul/issues/3489",
    newest_tried="1.8.7",
    promise=(
        "A server without a node id on its command line makes one, and keeps it in its data directory, so that it stays"
        " the same across restarts."
    ),
    promise_source="https://github.com/hashicorp/consul/blob/v1.14.11/website/content/docs/agent/config/cli-flags.mdx",
)


def play(stage: Stage) -> str | None:
    """Write, cut the power of all servers, and check whether any server responds after the restart."""
    stage.write("n1", "x", 1)
    with stage.fault("power-cut(node=all)"):
        pass

    outage = stage.nobody_answers(20.0)
    if outage is None:
        return None
    error = stage.why_down("n1", 1.0)
    return f"after a power cut no server answers; n1 ended with: {error}" if error else outage
