"""The tests: what each comes to and how long it takes, and whether one of them notices a mistake."""

import collections
import concurrent.futures
import contextlib
import itertools
import os
import signal
import subprocess
import time

# Several tests run in one process while they take no longer than this together: starting one takes as long as most tests do.
TOGETHER_SECS = 0.25
# The tests that take longest take nine tenths of the time and notice least. They are asked of what all others have missed.
QUICK_SECS = 6
# A mistake that makes a test run for ever is noticed by this.
PATIENCE_SECS = 5
PATIENCE_TIMES = 10


class Tests:
    """Those of some programs, each with the directory in which cargo would run it."""

    def __init__(self, programs, at_once):
        self.programs, self.at_once = programs, at_once
        self.all, self.secs, self.reaching = [], {}, collections.defaultdict(list)
        for program in programs:
            listed = subprocess.run([program, "--list", "--format=terse"], stdout=subprocess.PIPE, text=True, check=True)
            names = [line.removesuffix(": test") for line in listed.stdout.splitlines() if line.endswith(": test")]
            self.all += [(program, name) for name in names]

    def measure(self, notes):
        """Runs each by itself, without a mistake. Answers those that fail: they are not asked."""
        os.makedirs(notes, exist_ok=True)

        def measure_one(at):
            began, note = time.monotonic(), os.path.join(notes, str(at))
            passes = self.pass_by([self.all[at]], 600, MISTAKES_REACHED=note)
            self.secs[self.all[at]] = time.monotonic() - began
            if not passes or not os.path.exists(note):
                return passes, []
            with open(note, encoding="ascii") as reached:
                return passes, [int(site) for site in reached.read().split()]

        failed = []
        with concurrent.futures.ThreadPoolExecutor(self.at_once) as pool:
            for test, (passes, reached) in zip(self.all, pool.map(measure_one, range(len(self.all)))):
                if not passes:
                    failed.append(test[1])
                for site in reached:
                    self.reaching[site].append(test)
        self.all = sorted((test for test in self.all if test[1] not in failed), key=self.secs.get)
        for tests in self.reaching.values():
            tests.sort(key=self.secs.get)
        return failed

    def pass_by(self, tests, secs, **env):
        """Whether these tests of one program pass; None where they take longer than that."""
        program = tests[0][0]
        process = subprocess.Popen(
            [program, "--exact", "--test-threads=1", *(name for _, name in tests)],
            cwd=self.programs[program],
            # A case that proptest kept would be asked of all later mistakes: one that fails without any would notice them all.
            env={**os.environ, "RUST_BACKTRACE": "0", "PROPTEST_DISABLE_FAILURE_PERSISTENCE": "true", **env},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
        try:
            return process.wait(secs) == 0
        except subprocess.TimeoutExpired:
            return None
        finally:
            # With whatever it has started.
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()

    def notice(self, tests, first=None, **env):
        """The tests that notice something, and whether they ran for ever; None where none does. `first` is asked first."""
        asked = sorted(self.batches(tests), key=lambda batch: batch != first)
        for batch in asked:
            passes = self.pass_by(batch, PATIENCE_SECS + PATIENCE_TIMES * sum(map(self.secs.get, batch)), **env)
            if not passes:
                return batch, passes is None
        return None

    def batches(self, tests):
        """Tests in their order, those that run in one process together."""
        batch, secs = [], 0.0
        for test in tests:
            if batch and (batch[0][0] != test[0] or secs + self.secs[test] > TOGETHER_SECS):
                yield batch
                batch, secs = [], 0.0
            batch.append(test)
            secs += self.secs[test]
        if batch:
            yield batch

    def quick_and_slow(self, tests):
        """Two parts of tests that are in the order of their time."""
        sums = itertools.accumulate(self.secs[test] for test in tests)
        count = sum(secs < QUICK_SECS for secs in sums)
        return tests[:count], tests[count:]
