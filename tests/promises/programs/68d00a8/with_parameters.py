from raftmon.driver.workloads.base import WithParameters


class Mine(WithParameters):
    name = "mine"

    def __init__(self, keys=3, prefix=""):
        super().__init__(constructor_arguments=locals())


print(Mine().parameters())
