# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""``raftmon.monitor.raft.database.store.PlainConnection`` compiled: values go from Python's objects straight into SQLite.

The functions of SQLite are those of the very library that Python's sqlite3 module uses: two copies of it that open one
file in one process would undo each other's locks (sqlite.org/howtocorrupt.html, section 2.2.1).

Inserted rows are collected in batches, so that a thread that needs nothing of Python can write one batch while the next
is collected (``aside``). tests/monitor/raft/database/test_rows.py compares both.
"""

import ctypes
import os
import sqlite3

import _sqlite3

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport int64_t
from libc.stdlib cimport calloc, free

cdef extern from "Python.h":
    const char *PyUnicode_AsUTF8AndSize(object, Py_ssize_t *) except NULL
    long long PyLong_AsLongLongAndOverflow(object, int *) except? -1

cdef extern from "pthread.h" nogil:
    ctypedef unsigned long pthread_t
    int pthread_create(pthread_t *, void *, void *(*)(void *) noexcept nogil, void *)
    int pthread_join(pthread_t, void **)

cdef enum:
    NULL_CELL, INT_CELL, TEXT_CELL, BLOB_CELL, REAL_CELL
    MOST_COLUMNS = 25
    BATCH_ROWS = 512
    INSERTS = 2
    OK = 0
    ROW = 100
    DONE = 101
    READWRITE_CREATE_NOMUTEX = 0x2 | 0x4 | 0x8000
    WAIT_MS = 5000  # for a reader that is in the way; as Python's module does

ctypedef void sqlite3_db
ctypedef void sqlite3_stmt
ctypedef int (*open_t)(const char *, sqlite3_db **, int, const char *) noexcept nogil
ctypedef int (*close_t)(sqlite3_db *) noexcept nogil
ctypedef int (*timeout_t)(sqlite3_db *, int) noexcept nogil
ctypedef const char *(*message_t)(sqlite3_db *) noexcept nogil
ctypedef int (*script_t)(sqlite3_db *, const char *, void *, void *, char **) noexcept nogil
ctypedef int (*prepare_t)(sqlite3_db *, const char *, int, sqlite3_stmt **, const char **) noexcept nogil
ctypedef int (*statement_t)(sqlite3_stmt *) noexcept nogil
ctypedef int (*bind_int_t)(sqlite3_stmt *, int, int64_t) noexcept nogil
ctypedef int (*bind_real_t)(sqlite3_stmt *, int, double) noexcept nogil
ctypedef int (*bind_null_t)(sqlite3_stmt *, int) noexcept nogil
ctypedef int (*bind_bytes_t)(sqlite3_stmt *, int, const char *, int, void *) noexcept nogil


cdef size_t _find_function(name) except 0:
    """Return the address of a function in the SQLite library that Python's own module is linked with."""
    try:
        return ctypes.cast(getattr(_LIBRARY, name), ctypes.c_void_p).value
    except AttributeError as error:
        raise ImportError(f"SQLite's {name} cannot be reached through Python's sqlite3 module") from error


_LIBRARY = ctypes.CDLL(getattr(_sqlite3, "__file__", None))
cdef open_t _open = <open_t> _find_function("sqlite3_open_v2")
cdef close_t _close = <close_t> _find_function("sqlite3_close")
cdef timeout_t _busy_timeout = <timeout_t> _find_function("sqlite3_busy_timeout")
cdef message_t _errmsg = <message_t> _find_function("sqlite3_errmsg")
cdef script_t _exec = <script_t> _find_function("sqlite3_exec")
cdef prepare_t _prepare = <prepare_t> _find_function("sqlite3_prepare_v2")
cdef statement_t _step = <statement_t> _find_function("sqlite3_step")
cdef statement_t _reset = <statement_t> _find_function("sqlite3_reset")
cdef statement_t _finalize = <statement_t> _find_function("sqlite3_finalize")
cdef bind_int_t _bind_int = <bind_int_t> _find_function("sqlite3_bind_int64")
cdef bind_real_t _bind_real = <bind_real_t> _find_function("sqlite3_bind_double")
cdef bind_null_t _bind_null = <bind_null_t> _find_function("sqlite3_bind_null")
cdef bind_bytes_t _bind_text = <bind_bytes_t> _find_function("sqlite3_bind_text")
cdef bind_bytes_t _bind_blob = <bind_bytes_t> _find_function("sqlite3_bind_blob")

cdef int64_t LARGEST = 0x7FFFFFFFFFFFFFFF


cdef struct Cell:
    int64_t number
    double real
    const char *raw
    int size
    int kind


cdef struct Row:
    sqlite3_stmt *statement
    Cell *cells
    int columns


cdef struct Batch:
    Cell cells[BATCH_ROWS * MOST_COLUMNS]
    Row rows[BATCH_ROWS]
    int count
    int code  # SQLite's, of the first row that failed


cdef int _run(Row *row) noexcept nogil:
    """Bind the values, and execute the statement up to its first result."""
    cdef int column
    cdef Cell *cell = row.cells
    for column in range(1, row.columns + 1):
        if cell.kind == INT_CELL:
            _bind_int(row.statement, column, cell.number)
        elif cell.kind == TEXT_CELL:
            _bind_text(row.statement, column, cell.raw, cell.size, NULL)
        elif cell.kind == BLOB_CELL:
            _bind_blob(row.statement, column, cell.raw, cell.size, NULL)
        elif cell.kind == REAL_CELL:
            _bind_real(row.statement, column, cell.real)
        else:
            _bind_null(row.statement, column)
        cell += 1
    return _step(row.statement)


cdef void *_write(void *given) noexcept nogil:
    """Write the rows of a batch up to the first that fails."""
    cdef Batch *batch = <Batch *> given
    cdef int number, code
    for number in range(batch.count):
        code = _run(&batch.rows[number])
        _reset(batch.rows[number].statement)
        if code != DONE:
            batch.code = code
            break
    return NULL


cdef int _fill(Row *row, tuple values) except -1:
    """Convert the values to a row's cells. These point into the values, which must live until the row is written."""
    cdef int over
    cdef Py_ssize_t size
    cdef Cell *cell = row.cells
    for value in values:
        if value is None:
            cell.kind = NULL_CELL
        elif isinstance(value, int):
            over = 0
            cell.kind, cell.number = INT_CELL, PyLong_AsLongLongAndOverflow(value, &over)
            if over > 0:
                cell.number = LARGEST  # as ``_clamp_integer`` does
        elif isinstance(value, str):
            cell.kind, cell.raw = TEXT_CELL, PyUnicode_AsUTF8AndSize(value, &size)
            cell.size = <int> size
        elif isinstance(value, bytes):
            cell.kind, cell.raw, cell.size = BLOB_CELL, PyBytes_AS_STRING(value), <int> PyBytes_GET_SIZE(value)
        else:
            cell.kind, cell.real = REAL_CELL, value
        cell += 1
    row.columns = <int> len(values)
    return 0


@cython.no_gc_clear  # what a batch points to must outlive the thread that writes it
cdef class Connection:
    cdef sqlite3_db *_db
    cdef sqlite3_stmt *_statements[INSERTS]
    cdef tuple _inserts
    cdef Batch *_batches  # two: one is filled while the other is written
    cdef Batch *_batch
    cdef Batch *_written  # or being written
    cdef pthread_t _thread
    cdef bint _uses_thread, _is_writing
    cdef list _batch_values, _written_values

    def __init__(self, path, inserts, aside=False):
        cdef bytes name = os.fsencode(path)
        self._inserts, self._batch_values, self._written_values = inserts, [], []
        self._batches = <Batch *> calloc(2, sizeof(Batch))
        if self._batches == NULL:
            raise MemoryError
        self._batch, self._written = self._batches, self._batches + 1
        if _open(name, &self._db, READWRITE_CREATE_NOMUTEX, NULL) != OK:
            raise self._error()
        _busy_timeout(self._db, WAIT_MS)
        self._uses_thread = aside and sqlite3.threadsafety

    def __dealloc__(self):
        self._end()

    cdef void _end(self) noexcept:
        cdef int number
        self._join()
        for number in range(INSERTS):
            _finalize(self._statements[number])
            self._statements[number] = NULL
        _close(self._db)
        self._db = NULL
        free(self._batches)
        self._batches = NULL

    def close(self):
        if self._batches != NULL:
            self._flush()
        self._end()

    cdef object _error(self):
        return sqlite3.OperationalError((<bytes> _errmsg(self._db)).decode(errors="replace"))

    cdef void _join(self) noexcept:
        if self._is_writing:
            with nogil:
                pthread_join(self._thread, NULL)
            self._is_writing = False

    cdef int _wait(self) except -1:
        """Wait until the previous batch is written, and empty it. Raises sqlite3.Error if a row failed."""
        cdef int code
        self._join()
        code, self._written.code, self._written.count = self._written.code, OK, 0
        self._written_values.clear()
        if code != OK:
            raise self._error()
        return 0

    cdef int _hand_over(self) except -1:
        """Write the current batch, in a thread if possible, and continue with the other batch."""
        self._wait()
        self._batch, self._written = self._written, self._batch
        self._batch_values, self._written_values = self._written_values, self._batch_values
        self._is_writing = self._uses_thread and pthread_create(&self._thread, NULL, _write, self._written) == 0
        if not self._is_writing:
            _write(self._written)
            self._wait()
        return 0

    cdef int _flush(self) except -1:
        """Write every row that was inserted."""
        if self._batches == NULL:
            raise sqlite3.ProgrammingError("the database is closed")
        if self._batch.count:
            self._hand_over()
        return self._wait()

    cdef sqlite3_stmt *_prepare_statement(self, str sql) except NULL:
        cdef bytes raw = sql.encode()
        cdef sqlite3_stmt *statement = NULL
        if _prepare(self._db, raw, -1, &statement, NULL) != OK:
            raise self._error()
        return statement

    def script(self, str sql):
        cdef bytes raw = sql.encode()
        cdef const char *text = raw
        cdef int code
        self._flush()
        with nogil:
            code = _exec(self._db, text, NULL, NULL, NULL)
        if code != OK:
            raise self._error()

    def execute(self, str sql, tuple values=()):
        cdef Cell cells[MOST_COLUMNS]
        cdef Row row
        cdef int code
        if len(values) > MOST_COLUMNS:
            raise ValueError("too many parameters")
        self._flush()
        row.statement, row.cells = self._prepare_statement(sql), cells
        try:
            _fill(&row, values)
            with nogil:
                code = _run(&row)
            if code != DONE and code != ROW:
                raise self._error()
        finally:
            _finalize(row.statement)

    def insert(self, int number, tuple values):
        """Add a row for the statement with this number to the current batch. A full batch is written first."""
        cdef Row *row
        if not 0 <= number < INSERTS or len(values) > MOST_COLUMNS or self._batches == NULL:
            raise ValueError("there is no such statement")
        if self._statements[number] == NULL:
            self._flush()
            self._statements[number] = self._prepare_statement(self._inserts[number])
        if self._batch.count == BATCH_ROWS:
            self._hand_over()
        row = &self._batch.rows[self._batch.count]
        row.statement, row.cells = self._statements[number], &self._batch.cells[self._batch.count * MOST_COLUMNS]
        _fill(row, values)
        self._batch_values.append(values)
        self._batch.count += 1
