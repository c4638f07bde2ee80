//! `completion`: what a shell offers behind the name of this program, made from the table of commands.

use super::command::{Call, Command, Does, PLAIN, Path};
use super::failure::Failure;
use super::flag::Flag;
use super::output;

const SHELLS: [&str; 4] = ["bash", "zsh", "fish", "powershell"];

pub(super) const COMMAND: Command = Command {
    name: "completion",
    takes: "bash|zsh|fish|powershell",
    about: "Print a script by which a shell completes these commands",
    details: "  source <(etcdctl completion bash)          # and in ~/.bashrc
  source <(etcdctl completion zsh)           # and in ~/.zshrc, behind compinit
  etcdctl completion fish | source           # and in ~/.config/fish/config.fish
  etcdctl completion powershell | Out-String | Invoke-Expression",
    does: Does::Work(|call| Box::pin(async move { completion(&call) })),
    ..PLAIN
};

fn completion(call: &Call) -> Result<(), Failure> {
    let [shell] = call.given.plain.as_slice() else {
        let text = format!("accepts 1 arg(s), received {}", call.given.plain.len());
        return Err(Failure::error(text).hint(format!("there are {}", SHELLS.join(", "))));
    };
    let shell = String::from_utf8_lossy(shell);
    let all = offers(call.root);
    let script = match shell.as_ref() {
        "bash" => bash(&call.program, &all),
        "zsh" => format!("autoload -U +X bashcompinit && bashcompinit\n{}", bash(&call.program, &all)),
        "fish" => fish(&call.program, &all),
        "powershell" => powershell(&call.program, &all),
        other => {
            let text = format!("invalid argument {other:?} for \"{} completion\"", call.program);
            return Err(Failure::error(text).hint(format!("there are {}", SHELLS.join(", "))));
        }
    };
    output::write(script.as_bytes())
}

/// What can stand behind the names of a command.
struct Offer {
    names: String,
    below: Vec<&'static Command>,
    flags: Vec<&'static Flag>,
}

impl Offer {
    fn words(&self) -> String {
        let names = self.below.iter().map(|command| command.name.to_owned());
        let flags = self.flags.iter().map(|flag| format!("--{}", flag.name));
        names.chain(flags).collect::<Vec<_>>().join(" ")
    }
}

fn offers(root: &'static Command) -> Vec<Offer> {
    let (mut found, mut paths) = (Vec::new(), vec![Path(vec![root])]);
    while let Some(path) = paths.pop() {
        let below: Vec<&Command> = path.last().commands().collect();
        paths.extend(below.iter().map(|command| Path([path.0.as_slice(), &[*command]].concat())));
        found.push(Offer { names: path.names(), below, flags: path.flags() });
    }
    found.sort_by(|a, b| a.names.cmp(&b.names));
    found
}

/// The command that is typed, and the words of it before its own commands.
fn typed(program: &str) -> (&str, usize) {
    (program.split(' ').next().unwrap_or(program), program.split(' ').count())
}

fn bash(program: &str, all: &[Offer]) -> String {
    let ((command, skipped), function) = (typed(program), format!("_{}", program.replace(' ', "_")));
    let known: Vec<String> = all[1..].iter().map(|offer| format!("\"{}\"", offer.names)).collect();
    let words: String = all
        .iter()
        .map(|offer| format!("    \"{}\") words=\"{}\" ;;\n", offer.names, offer.words()))
        .collect();
    let with_values = all.iter().flat_map(|offer| &offer.flags).filter(|flag| !flag.values.is_empty());
    let mut values: Vec<String> = with_values
        .map(|flag| {
            let letter = flag.letter.map_or(String::new(), |letter| format!("-{letter}|"));
            format!("    {letter}--{}) words=\"{}\" ;;\n", flag.name, flag.values.join(" "))
        })
        .collect();
    values.sort();
    values.dedup();
    format!(
        "{function}() {{
  local current=${{COMP_WORDS[COMP_CWORD]}} path=\"\" next word words=\"\"
  for word in \"${{COMP_WORDS[@]:{skipped}:COMP_CWORD-{skipped}}}\"; do
    next=\"${{path:+$path }}$word\"
    case \"$next\" in {}) path=$next ;; esac
  done
  case \"$path\" in
{words}  esac
  case \"${{COMP_WORDS[COMP_CWORD-1]}}\" in
{}  esac
  COMPREPLY=($(compgen -W \"$words\" -- \"$current\"))
}}
complete -o default -F {function} {command}
",
        known.join("|"),
        values.concat()
    )
}

fn fish(program: &str, all: &[Offer]) -> String {
    let (command, skipped) = typed(program);
    let mut script = String::new();
    for offer in all {
        let mut names: Vec<&str> = program.split(' ').skip(1).chain(offer.names.split(' ')).collect();
        names.retain(|name| !name.is_empty());
        let mut condition: Vec<String> =
            names.iter().map(|name| format!("__fish_seen_subcommand_from {name}")).collect();
        if !offer.below.is_empty() {
            let below: Vec<&str> = offer.below.iter().map(|command| command.name).collect();
            condition.push(format!("not __fish_seen_subcommand_from {}", below.join(" ")));
        }
        let condition = condition.join("; and ");
        let escaped = |text: &str| text.replace('\\', "\\\\").replace('\'', "\\'");
        for below in &offer.below {
            let about = escaped(below.about);
            script += &format!("complete -c {command} -f -n '{condition}' -a {} -d '{about}'\n", below.name);
        }
        for flag in
            offer.flags.iter().filter(|_| offer.below.is_empty() || offer.names.is_empty() && skipped == 1)
        {
            let about = escaped(flag.about);
            script += &format!("complete -c {command} -n '{condition}' -l {} -d '{about}'\n", flag.name);
        }
    }
    script
}

fn powershell(program: &str, all: &[Offer]) -> String {
    let (command, skipped) = typed(program);
    let words: String =
        all.iter().map(|offer| format!("    '{}' = '{}'\n", offer.names, offer.words())).collect();
    format!(
        "Register-ArgumentCompleter -Native -CommandName {command} -ScriptBlock {{
  param($word, $line, $at)
  $all = @{{
{words}  }}
  $path = ''
  foreach ($element in $line.CommandElements | Select-Object -Skip {skipped}) {{
    $next = \"$path $element\".Trim()
    if ($all.ContainsKey($next)) {{ $path = $next }}
  }}
  $all[$path] -split ' ' | Where-Object {{ $_ -like \"$word*\" }} | ForEach-Object {{
    [System.Management.Automation.CompletionResult]::new($_)
  }}
}}
"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ctl::table::CTL;
    use std::process::Command as Process;

    #[test]
    fn bash_completes_names_flags_and_values() {
        let script = bash("etcdctl", &offers(&CTL));
        for (line, expected) in [
            ("etcdctl le", "lease"),
            ("etcdctl -w json lease gr", "grant"),
            ("etcdctl get --pref", "--prefix"),
            ("etcdctl get a -w js", "json"),
        ] {
            let words: Vec<&str> = line.split(' ').collect();
            let ask = format!(
                "{script}\nCOMP_WORDS=({line}) COMP_CWORD={}\n_etcdctl\necho \"${{COMPREPLY[*]}}\"",
                words.len() - 1
            );
            let said = Process::new("bash").args(["-c", &ask]).output().expect("bash is everywhere");
            assert_eq!(String::from_utf8_lossy(&said.stdout).trim(), expected, "{line}: {said:?}");
        }
    }
}
