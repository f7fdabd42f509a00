"""A checker that starts a program and a forked worker, and ends both with SIGTERM, as multiprocessing's pools do."""
import multiprocessing
import subprocess
import time

from raftmon.checkers import Result, Valid


def work(has_begun):
    has_begun.set()
    time.sleep(10)


class Helped:
    name = "helped"

    def check(self, history):
        program = subprocess.Popen(["sleep", "10"])
        forking = multiprocessing.get_context("fork")
        has_begun = forking.Event()
        worker = forking.Process(target=work, args=(has_begun,))
        worker.start()
        has_begun.wait()

        program.terminate()
        worker.terminate()
        worker.join()
        were_ended = program.wait() != 0 and worker.exitcode != 0
        return Result(Valid.YES if were_ended else Valid.UNKNOWN, self.name, f"{program.returncode} {worker.exitcode}")
