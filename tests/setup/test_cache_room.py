import os

import pytest

from raftmon.setup.errors import InputError
from raftmon.setup.util.cache import make_room, mark_used, most_bytes

DAY = 86400.0


@pytest.fixture
def folders(tmp_path):
    """Three releases of 1,000 bytes each, last used 9, 5 and 0.5 days before the hundredth day."""
    made = []
    for name, days in (("etcd@3.5.0", 9), ("etcd@3.6.0", 5), ("etcd@3.7.0", 0.5)):
        folder = tmp_path / name
        folder.mkdir()
        (folder / "etcd").write_bytes(bytes(990))
        mark = folder / "stamp"
        mark.write_bytes(bytes(10))
        os.utime(mark, (0, (100 - days) * DAY))
        made.append((folder, mark))
    return made


def left(folders):
    return [folder.name for folder, _ in folders if folder.exists()]


def test_the_least_recently_used_release_goes_first_and_no_more_than_needed(folders):
    make_room(folders, 2500, 100 * DAY)
    assert left(folders) == ["etcd@3.6.0", "etcd@3.7.0"]


def test_what_was_used_within_a_day_stays_however_full_the_cache_is(folders):
    make_room(folders, 1, 100 * DAY)
    assert left(folders) == ["etcd@3.7.0"]


def test_nothing_goes_while_there_is_room(folders):
    make_room(folders, 3000, 100 * DAY)
    assert len(left(folders)) == 3


def test_using_a_release_makes_it_the_newest(folders):
    mark_used(folders[0][1])
    make_room(folders, 1, 100 * DAY)
    assert left(folders) == ["etcd@3.5.0", "etcd@3.7.0"]


def test_the_bound_is_a_setting(monkeypatch):
    monkeypatch.setenv("RAFTMON_CACHE_GB", "2.5")
    assert most_bytes() == 2.5e9
    for wrong in ("much", "0", "-1", "nan"):
        monkeypatch.setenv("RAFTMON_CACHE_GB", wrong)
        with pytest.raises(InputError, match="RAFTMON_CACHE_GB is"):
            most_bytes()
