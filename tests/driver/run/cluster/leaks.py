"""Finds the descriptors and threads that a test has left open."""

import contextlib
import os
import threading


def list_open_files():
    files = set()
    for descriptor in os.listdir("/proc/self/fd"):
        with contextlib.suppress(OSError):
            files.add((descriptor, os.readlink(f"/proc/self/fd/{descriptor}")))
    return files


class LeakWatch:
    """Compares this process with its state at the creation of the watch."""

    def __init__(self):
        self._files = list_open_files()
        self._threads = set(threading.enumerate())

    def list_new_threads(self):
        return list(set(threading.enumerate()) - self._threads)

    def would_block_exit(self):
        return not all(thread.daemon for thread in self.list_new_threads())

    def list_leaks(self):
        """Return the new threads and descriptors, after the threads have had time to end."""
        for thread in self.list_new_threads():
            thread.join(30)
        return [*self.list_new_threads(), *(list_open_files() - self._files)]
