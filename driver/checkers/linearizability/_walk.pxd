"""Types for ``walk.py`` compiled."""

cimport cython
from libc.stdint cimport int64_t

cdef int _NONE, _UNKNOWN, _WORD_BITS
cdef int64_t _FIRST_FACTOR, _SECOND_FACTOR

@cython.final
cdef class _PairTable:
    cdef int[::1] firsts, seconds, values, _buckets, _next_in_bucket
    cdef int _default, _count, _mask

    @cython.locals(bucket=int64_t, index=int)
    cdef int intern(self, int first, int second) except -1
    @cython.locals(count=int, index=int)
    cdef int _grow(self) except -1

@cython.final
cdef class Walker:
    cdef object _heuristic, _steps
    cdef list _barren, _best_candidates
    cdef long long[::1] _calls, _returns
    cdef signed char[::1] _observes, _is_placed
    cdef int[::1] _kinds, _order, _states, _candidates, _first_of_kind, _branches, _branch_lengths, _best
    cdef int[::1] _used_with, _class_of, _next_of_class, _class_ends
    cdef int _definite, _length, _state, _first_missing, _missing_observations, _candidate_count, _branch_count
    cdef int _used, _used_count, _best_length, _best_definite, _shared_length
    cdef int64_t _deadline
    cdef _PairTable _transitions, _used_lists, _roots, _configurations, _visits

    @cython.locals(entered=int64_t, interval=int64_t, position=int)
    cpdef tuple run(self, limits, patience=*)
    @cython.locals(index=int, after=int)
    cdef int _step(self, int operation) except -2
    @cython.locals(count=int, deadline=int64_t, operation=int)
    cdef int _place_observations(self) except -1
    cdef void _place(self, int operation) noexcept
    @cython.locals(position=int)
    cdef int _keep_as_best(self) except -1
    @cython.locals(position=int)
    cdef list _list_candidates(self)
    cdef bint _is_dead_end(self) except -1
    @cython.locals(configuration=int, visit=int)
    cdef bint _enter(self) except -1
    @cython.locals(start=int, prefix=int, word=int, position=int, operation=int)
    cdef int _number_configuration(self) except -1
    @cython.locals(operation=int)
    cdef bint _are_all_placed(self, int used) noexcept
    @cython.locals(operation=int)
    cdef int _find_optional(self, int group) noexcept
    @cython.locals(bottom=int, position=int, operation=int, rival=int)
    cdef int _push_branches(self) except -1
    @cython.locals(group=int, operation=int, after=int)
    cdef int _push_optional(self) except -1
    @cython.locals(bottom=int, position=int, operation=int, place=int)
    cdef int _push_definite(self) except -1
    @cython.locals(operation=int)
    cdef int _take_next_branch(self) except -1
    @cython.locals(position=int, operation=int)
    cdef void _shorten(self, int length) noexcept
