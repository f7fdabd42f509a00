"""Client hosts: processes in their own network namespaces, which run the client threads.

The driver uses ``fleet.ClientFleet``. The process is ``python -m raftmon.driver.run.clients CONFIG.json``.
"""
