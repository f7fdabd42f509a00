"""The public name of the cluster that a fault is given."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from raftmon.driver.run.cluster.cluster import Cluster

if TYPE_CHECKING:
    Target = Cluster
else:

    class _TargetType(type(Cluster)):
        """Makes every real cluster an instance of ``Target``."""

        def __instancecheck__(cls, instance: object) -> bool:
            return isinstance(instance, Cluster) if cls is Target else super().__instancecheck__(instance)

    class Target(Cluster, metaclass=_TargetType):
        """A running cluster, as faults see it.

        To test a fault without a cluster, subclass it and override the methods that the fault calls. Such a stand-in
        is created without arguments.
        """

        def __init__(self, *arguments: Any, **options: Any) -> None:
            if arguments or options:
                super().__init__(*arguments, **options)
