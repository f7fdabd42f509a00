"""Shrunk from store/etcd-register/20270105T112034.820057Z."""

from raftmon.scenario import Scenario

SCENARIO = Scenario(
    name='etcd-register',
    system='etcd',
    title='a stale read',
    seen='a stale read',
    needs='restart-n1',
    affected=('etcd',),
    workload='register',
)


def play(stage):
    stage.monitor.add('MsgApp kill n3')
    stage.work_under('restart-n1@0.5s..1s', 2, clients=2, rate=20, keys=5)
    return stage.broken('register')
