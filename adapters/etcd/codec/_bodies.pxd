"""Types for ``bodies.py`` compiled. Offsets stay Python's integers, because a frame may claim any size."""

cimport cython

from raftmon.adapters.etcd.codec._raftpb cimport read_entry, read_message
from raftmon.monitor.raft.message cimport Channel, Entry, RaftMessage

cdef class Frames:
    cdef public object out, _held_mark, _need
    cdef public bytearray _held
    cdef public Channel channel

    cpdef feed(self, bytes data, start, end, mark)
    cpdef frame(self, bytes data, start, end, first, mark)
    @cython.locals(channel=Channel, labels=object, result=RaftMessage, entry=Entry)
    cpdef emit(self, message, bytes data, start, stop, first, mark)

@cython.locals(entry=Entry, earlier=tuple)
cdef _learn_member_names(directory, tuple entries)

cdef class MessageStream(Frames):
    cpdef frame(self, bytes data, start, end, first, mark)

cdef class MsgAppStream(Frames):
    cdef public object term, index

    cpdef frame(self, bytes data, start, end, first, mark)
    @cython.locals(channel=Channel, entries=list)
    cdef _read_app_entries(self, bytes data, start, end, first, mark)
