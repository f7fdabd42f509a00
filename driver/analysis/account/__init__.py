"""The one account of a recording: roles and their reasons, elections, the periods of faults, and outages.

``reading`` makes the ``Account`` of ``record``, and ``words`` states it. Commands and pages only read it.
The servers' own logs are never read, so that tests can compare the account with them.
"""
