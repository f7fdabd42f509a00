"""Elle: finds isolation anomalies in transactions, from the clients' observations alone.

After Kingsbury and Alvaro, "Elle: Inferring Isolation Anomalies from Experimental Observations" (VLDB 2020). It derives
the order of each key's versions, builds the dependency graph, and finds and names the cycles. It is sound: reported
anomalies did happen, whatever indefinite transactions did. For lists it is complete if every append is read.

    from raftmon.driver.checkers.elle.checker import ListAppend
    result = ListAppend(expected="serializable").check(history)

An operation has ``f="txn"``. Its ``value`` is a list of micro-operations: ``["append", key, element]``, ``["w", key,
value]``, and ``["r", key, null]`` when invoked or ``["r", key, result]`` when completed (a list for ListAppend). Each
element or value is written to a key at most once in a history.
"""
