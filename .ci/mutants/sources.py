"""The sources with all mistakes in them at once, or with one."""

import collections
import os
import re

# Begins the file of a crate. `made` answers which mistake there is, if any; `site` is the function that asks, and is noted once.
MODULE = """
#[doc(hidden)]
pub mod mistakes {
    use std::io::Write;
    use std::sync::LazyLock;
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
    static MADE: LazyLock<u32> =
        LazyLock::new(|| std::env::var("MISTAKE").ok().and_then(|made| made.parse().ok()).unwrap_or(0));
    static NOTES: LazyLock<Option<std::fs::File>> = LazyLock::new(|| {
        let path = std::env::var_os("MISTAKES_REACHED")?;
        Some(std::fs::OpenOptions::new().create(true).append(true).open(path).expect("a place for notes"))
    });
    static REACHED: [AtomicBool; SITES] = [const { AtomicBool::new(false) }; SITES];
    pub fn made(site: usize) -> u32 {
        if !REACHED[site].load(Relaxed) && !REACHED[site].swap(true, Relaxed) && let Some(mut notes) = NOTES.as_ref() {
            notes.write_all(format!("{site}\\n").as_bytes()).expect("a place for notes");
        }
        *MADE
    }
}
"""


class Function:
    """One with mistakes in it: where its body is in its file, and the mistakes by their numbers, each with its place and text."""

    def __init__(self, start, end):
        self.start, self.end, self.mistakes = start, end, {}


class Sources:
    """Those of one crate in a copy of the tree, which is written over."""

    def __init__(self, tree, mistakes):
        self.tree = tree
        self.root = mistakes[0]["file"].split("/src/")[0] + "/src/lib.rs"
        self.texts = {name: self.read(name) for name in {self.root, *(mistake["file"] for mistake in mistakes)}}
        self.functions = collections.defaultdict(list)
        # Those that need a build of their own: in constants, and in functions that can have but one body.
        self.apart = {}
        for name in self.texts:
            self.find_functions(name, [(number, m) for number, m in enumerate(mistakes, 1) if m["file"] == name])

    def read(self, name):
        with open(os.path.join(self.tree, name), encoding="utf-8") as file:
            return file.read()

    def write(self, name, text):
        with open(os.path.join(self.tree, name), "w", encoding="utf-8") as file:
            file.write(text)

    def find_functions(self, name, mistakes):
        text, lines = self.texts[name], [0]
        for line in self.texts[name].splitlines(keepends=True):
            lines.append(lines[-1] + len(line))

        def place(span):
            return tuple(lines[point["line"] - 1] + point["column"] - 1 for point in (span["start"], span["end"]))

        def is_in(inner, outer):
            return outer[0] <= inner[0] and inner[1] <= outer[1]

        spans = {place(mistake["function"]["span"]) for _, mistake in mistakes if mistake["function"]}
        outermost = {span for span in spans if not any(is_in(span, other) for other in spans - {span})}
        found = {span: Function(*body) for span in outermost if (body := body_of(text, *span))}
        for number, mistake in mistakes:
            where, replacement = place(mistake["span"]), mistake["replacement"]
            function = next((function for span, function in found.items() if is_in(where, span)), None)
            if function:
                function.mistakes[number] = (*where, replacement)
            else:
                self.apart[number] = (name, *where, replacement)
        self.functions[name] = sorted(found.values(), key=lambda function: function.start)

    def write_all(self, without):
        """With all mistakes but some: each gets a body of its function. Answers in which function each mistake is, and of each
        file whose lines are whose."""
        sites, owners, count = {}, collections.defaultdict(list), 0
        for name, text in self.texts.items():
            written, at = "", 0
            for function in self.functions[name]:
                body = text[function.start : function.end]
                made = {number: mistake for number, mistake in function.mistakes.items() if number not in without}
                written += text[at : function.start]
                at = function.end
                if not made:
                    written += body
                    continue
                written += f"{{ match crate::mistakes::made({count}) {{\n"
                for number, (start, end, replacement) in made.items():
                    line = written.count("\n") + 1
                    written += f"{number} => {body[: start - function.start]}{replacement} {body[end - function.start :]}\n"
                    owners[name].append((line, written.count("\n"), number))
                    sites[number] = count
                written += f"_ => {body}\n}} }}"
                count += 1
            written += text[at:]
            self.write(name, written)
        self.write(self.root, self.read(self.root) + MODULE.replace("SITES", str(count)))
        return sites, owners

    def write_one(self, number):
        """With one of those that need a build of their own, or with none."""
        for name, text in self.texts.items():
            of, start, end, replacement = self.apart.get(number, (None, 0, 0, ""))
            made = text[:start] + replacement + text[end:] if of == name else text
            if made != self.read(name):
                self.write(name, made)


def body_of(text, start, end):
    """The body of the function between two offsets; None where it can have but one: it is constant, or its type is that of the body."""
    at = start
    while (line := text[at : text.index("\n", at)].strip()).startswith(("//", "#")):
        at = text.index("\n", at) + 1
    begins = text.index("{", at)
    has_one = re.search(r"\bconst\b.*\bfn\b|->.*\bimpl\b", text[at:begins], re.DOTALL)
    return None if has_one else (begins, end)
