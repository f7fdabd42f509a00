def test_faults_with_long_names_add_and_remove_their_own_rules(cluster, monitor):
    first, second = (f"/{top}{'/folder' * 12}/my_fault.py" for top in ("first", "second"))
    cluster.inner.add_rules(first, ["n1->n2 delay 1ms", "n2->n1 delay 1ms"])
    cluster.inner.add_rules(second, ["n1->n3 delay 1ms"])
    assert len(monitor.rules()) == 3

    cluster.inner.remove_rules(first)
    assert len(monitor.rules()) == 1
