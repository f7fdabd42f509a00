"""The repairs that a finding names. A capture cannot show which data is worth keeping, so none is a command."""

_GUIDE = "https://etcd.io/docs/v3.6/op-guide"


def _describe_repair(remedy: str, page: str) -> str:
    return f"The remedy is to {remedy}. Back up each member's data first, and follow {_GUIDE}/{page}"


REJOIN = _describe_repair("add it as a new member", "runtime-configuration/")
JOIN_THE_DATA = _describe_repair("let the members without your data join those that have it", "runtime-configuration/")
UPDATE_URL = _describe_repair("correct the address or the peer URL", "runtime-configuration/")
FREE_SPACE = _describe_repair("free space or raise the quota, and then to disarm the alarm", "maintenance/#space-quota")
REPLACE_DATA = _describe_repair("restore the member whose data is damaged", "data_corruption/")
