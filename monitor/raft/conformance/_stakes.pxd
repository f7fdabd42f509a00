"""Types for ``stakes.py`` compiled."""

from raftmon.monitor.raft._group cimport Group
from raftmon.monitor.raft.message cimport Channel, RaftMessage
from raftmon.monitor.raft.variant cimport Variant

cdef class Stakes:
    cdef readonly object occasions
    cdef readonly dict applicable

    cpdef add_system(self, Variant variant, Channel channel)
    cpdef count(self, Group group, Variant variant, RaftMessage message, source, target)
    cdef _count_connection(self, Group group, RaftMessage message, source, target)
    cdef _count_response(self, Group group, Variant variant, RaftMessage message, source, target)
