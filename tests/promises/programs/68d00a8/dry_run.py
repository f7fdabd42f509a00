from raftmon.monitor.rules.replay import replay

for outcome in replay(
    ["a: n1->n2 port 2380 delay 5ms", "b: MsgApp key = k1 drop"],
    ['n1->n2 tcp 40000->2380 psh ack "hi"', '1ms n1->n2 MsgApp term 2 put "k1" "23"', "n2->n1 MsgAppResp reject"],
):
    print(outcome)
