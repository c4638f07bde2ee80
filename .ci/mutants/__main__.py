"""Asks of many mistakes of one line whether a test notices each, with one build for nearly all of them.

    python3 .ci/mutants TREE OUT LIST BUILD..

TREE is a copy of the sources, and is written over. LIST is what `cargo mutants --list --json` says of one crate of it. BUILD is the
`cargo test` that builds the tests which are asked. OUT gets a file for each thing that can become of a mistake (caught, hung, missed,
unviable), with the names of those that it became of, and caught_by with the tests.

Each function gets another body for each mistake in it, and an environment variable says which one runs. First every test runs by
itself, without a mistake, and notes which functions it comes to. Of a mistake those tests are asked that come to its function, the
quickest first, until one fails.
"""

import collections
import concurrent.futures
import json
import os
import random
import subprocess
import sys
import threading
import time

from sources import Sources
from tests import Tests


class Fates:
    """What has become of each mistake, in files and on the screen."""

    def __init__(self, out, mistakes):
        os.makedirs(out, exist_ok=True)
        self.out = out
        self.names = {number: mistake["name"] for number, mistake in enumerate(mistakes, 1)}
        self.files = {fate: open(f"{out}/{fate}.txt", "w", encoding="utf-8") for fate in ("caught", "hung", "missed", "unviable")}
        self.caught_by = open(f"{out}/caught_by.txt", "w", encoding="utf-8")
        self.began, self.counts, self.lock = time.monotonic(), collections.Counter(), threading.Lock()

    def say(self, text):
        print(f"{time.monotonic() - self.began:6.0f} s  {text}", flush=True)

    def say_counts(self):
        self.say(f"{sum(self.counts.values())} of {len(self.names)}: " + ", ".join(f"{n} {fate}" for fate, n in self.counts.items()))

    def note(self, number, fate, by=()):
        with self.lock:
            self.counts[fate] += 1
            print(self.names[number], file=self.files[fate], flush=True)
            if by:
                print(self.names[number], *(name for _, name in by), sep="\t", file=self.caught_by, flush=True)
            if sum(self.counts.values()) % 250 == 0:
                self.say_counts()


def build(tree, command, owners, **env):
    """The programs with the tests, each with the directory in which cargo would run it; and the mistakes that do not compile."""
    env = {**os.environ, "RUSTFLAGS": "--cap-lints=allow", **env}
    built = subprocess.run([*command, "--no-run", "--message-format=json"], cwd=tree, env=env, stdout=subprocess.PIPE, text=True)
    programs, refused, errors = {}, set(), []
    for said in map(json.loads, built.stdout.splitlines()):
        if said["reason"] == "compiler-artifact" and said["profile"]["test"] and said["executable"]:
            programs[said["executable"]] = os.path.dirname(said["manifest_path"])
        elif said["reason"] == "compiler-message" and said["message"]["level"] == "error":
            errors.append(said["message"]["rendered"])
            for span in said["message"]["spans"]:
                blamed = owners.get(span["file_name"], [])
                refused |= {owner for first, last, owner in blamed if first <= span["line_start"] <= last}
    return (programs if built.returncode == 0 else None), refused, errors


def ask_together(sources, command, at_once, fates):
    """Of all that one build can have."""
    unviable = set()
    while True:
        sites, owners = sources.write_all(unviable)
        programs, refused, errors = build(sources.tree, command, owners)
        if programs:
            break
        if not refused:
            sys.exit("it does not compile, and no mistake is to blame:\n" + "\n".join(errors[:5]))
        unviable |= refused
    for number in sorted(unviable):
        fates.note(number, "unviable")
    tests = Tests(programs, at_once)
    if failed := tests.measure(f"{fates.out}/reached"):
        sys.exit("these fail without a mistake: " + ", ".join(failed))
    fates.say(f"built; {len(tests.all)} tests take {sum(tests.secs.values()):.0f} s, one after the other")
    noticed_last = {}

    def ask(number, asked):
        noticed = tests.notice(asked, noticed_last.get(sites[number]), MISTAKE=str(number))
        if noticed:
            # It may well notice the next one in the same function.
            noticed_last[sites[number]] = noticed[0]
            fates.note(number, "hung" if noticed[1] else "caught", noticed[0])
        return noticed

    def ask_quick(number):
        quick, _ = tests.quick_and_slow(tests.reaching[sites[number]])
        return ask(number, quick)

    def ask_slow(number):
        _, slow = tests.quick_and_slow(tests.reaching[sites[number]])
        if not ask(number, slow):
            fates.note(number, "missed")

    with concurrent.futures.ThreadPoolExecutor(at_once) as pool:
        # Not in their order: what is seen of the first ones holds for all.
        numbers = random.Random(1).sample(sorted(sites), len(sites))
        left = [number for number, noticed in zip(numbers, pool.map(ask_quick, numbers)) if not noticed]
        fates.say(f"{len(left)} are left for the tests that take long")
        list(pool.map(ask_slow, left))


def ask_apart(sources, command, at_once, fates):
    """Of each that needs a build of its own, of which cargo repeats only what the mistake changes."""
    incremental = {"CARGO_INCREMENTAL": "1", "CARGO_PROFILE_DEV_CODEGEN_UNITS": "64"}
    sources.write_one(None)
    programs, _, _ = build(sources.tree, command, {}, **incremental)
    tests = Tests(programs, at_once)
    tests.measure(f"{fates.out}/reached")
    for number in sources.apart:
        sources.write_one(number)
        programs, _, _ = build(sources.tree, command, {}, **incremental)
        if not programs:
            fates.note(number, "unviable")
        else:
            noticed = tests.notice(tests.all)
            fate = "missed" if noticed is None else "hung" if noticed[1] else "caught"
            fates.note(number, fate, noticed[0] if noticed else ())


def main():
    tree, out, listed, *command = sys.argv[1:]
    with open(listed, encoding="utf-8") as file:
        mistakes = json.load(file)
    fates, at_once = Fates(os.path.abspath(out), mistakes), int(os.environ.get("MISTAKES_AT_ONCE", os.cpu_count()))
    if not mistakes:
        return fates.say("there is none to make")
    sources = Sources(os.path.abspath(tree), mistakes)
    fates.say(f"{len(mistakes)} mistakes, {len(sources.apart)} of them with a build of their own")
    ask_together(sources, command, at_once, fates)
    ask_apart(sources, command, at_once, fates)
    fates.say_counts()


if __name__ == "__main__":
    main()
