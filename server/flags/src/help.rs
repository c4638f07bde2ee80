//! Renders `--help`: one table of all flags, in etcd's groups.

use super::gates::GATES;
use super::table::{Flag, Form, GROUPS, Kind};

/// Columns of the whole.
const WIDTH: usize = 118;
/// Columns before a meaning: a mark, the flag, its default.
const FLAG_WIDTH: usize = 42;
const DEFAULT_WIDTH: usize = 24;

const HEAD: &str = "\
Usage: detcd [flags]
       detcd init NAME=HOST...       write certificates and settings for a secure cluster: detcd init --help
       detcd cert COMMAND            issue, renew and list those certificates: detcd cert --help
       detcd doctor                  find out why a cluster is slow or unsafe: detcd doctor --help
       detcd console                 open the web console with a client certificate: detcd console --help
       detcd recover COMMAND         recover from a lost disk, quorum or cluster: detcd recover --help
       detcd restore FILE [flags]    create a member from a snapshot file: detcd restore --help
       detcd backup --archive URL    archive a cluster continuously: detcd backup --help
       detcd convert [flags]         convert a data directory for an earlier release: detcd convert --help
       detcd shadow [flags]          run a read-only member beside etcd, for a cutover: detcd shadow --help
       detcd migrate --from --to     replicate a live cluster to a restored one: detcd migrate --help
       detcd verify --from --to      compare two clusters: detcd verify --help
       detcd ctl COMMAND             send requests to a cluster, like etcdctl: detcd ctl help
       detcd util COMMAND            inspect snapshot files, like etcdutl: detcd util help
       detcd gateway start           run a TCP proxy for a cluster: detcd gateway --help
       detcd grpc-proxy start        run a gRPC proxy for a cluster: detcd grpc-proxy --help

A distributed key-value store compatible with etcd v3. The forms -x v, --x v, -x=v and --x=v are equivalent.
A flag --x-y can also be set with the environment variable ETCD_X_Y; setting both is an error. With --config-file,
other flags and variables are ignored. The --experimental-... flags of etcd 3.6 are aliases for their current names.

  (no mark)  works as in etcd
  -          accepted but ignored, for the reason given
  !          unsupported: any value other than the default is rejected
";

/// All of it.
pub(super) fn text() -> String {
    let mut out = HEAD.to_owned();
    for group in GROUPS {
        out.push_str(&format!("\n{}:\n", group.title));
        for flag in group.flags {
            put_row(&mut out, flag.kind, &named(flag), flag.default, flag.meaning);
        }
    }
    out.push_str("\nFeature gates (--feature-gates):\n");
    for gate in &GATES {
        put_row(&mut out, gate.kind, gate.name, if gate.default { "true" } else { "false" }, gate.meaning);
    }
    out
}

/// With the form of its value.
fn named(flag: &Flag) -> String {
    let form = match flag.form {
        Form::Boolean => "",
        Form::Number { .. } => " number",
        Form::Duration => " duration",
        Form::Urls => " urls",
        Form::List => " list",
        Form::Text | Form::Secret | Form::Choice(_) => " string",
    };
    format!("--{}{form}", flag.name)
}

fn put_row(out: &mut String, kind: Kind, name: &str, default: &str, meaning: &str) {
    let (mark, meaning) = match kind {
        Kind::Works => (' ', meaning.to_owned()),
        Kind::MeansNothing(why) => ('-', format!("{meaning}. Ignored: {why}")),
        Kind::NotBuilt(what) => ('!', format!("{meaning}. Unsupported: {what}")),
    };
    let mut lines = wrapped(&meaning, WIDTH - FLAG_WIDTH - DEFAULT_WIDTH).into_iter();
    let first = format!("{mark} {name}");
    let mut row = format!("{first:<FLAG_WIDTH$}");
    // What is longer than its column has the line for itself.
    for (text, before) in
        [(default, FLAG_WIDTH), (lines.next().as_deref().unwrap_or(""), FLAG_WIDTH + DEFAULT_WIDTH)]
    {
        if row.len() >= before && !row.ends_with(' ') {
            out.push_str(&format!("{row}\n"));
            row.clear();
        }
        row = format!("{row:<before$}{text}");
    }
    out.push_str(&format!("{}\n", row.trim_end()));
    for line in lines {
        out.push_str(&format!("{:width$}{line}\n", "", width = FLAG_WIDTH + DEFAULT_WIDTH));
    }
}

/// Broken between words.
fn wrapped(text: &str, width: usize) -> Vec<String> {
    let mut lines = vec![String::new()];
    for word in text.split(' ') {
        let last = lines.last_mut().expect("there is always a line");
        if last.is_empty() {
            last.push_str(word);
        } else if last.len() + 1 + word.len() <= width {
            last.push(' ');
            last.push_str(word);
        } else {
            lines.push(word.to_owned());
        }
    }
    lines
}
