"""A run whose configuration is damaged may have had a backup, and is shared like one."""

import pytest

from raftmon.driver.storage.private_data import has_user_backup, is_private
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import CONFIG, RunFolder


@pytest.mark.filterwarnings("ignore:raftmon left out")
@pytest.mark.parametrize(("from_backup", "expected"), [(False, False), (True, True), ("damaged", True)])
def test_a_damaged_field_does_not_make_a_backup_public(from_backup, expected, tmp_path):
    folder = RunFolder(tmp_path)
    folder.save(CONFIG, {"format": 3, "config": {"system": "etcd"}, "from_backup": from_backup})
    recording = Recording(folder)
    assert (has_user_backup(recording), is_private(recording)) == (expected, expected)
