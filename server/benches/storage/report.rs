//! The measurements, and their Markdown table.

use std::time::Duration;

/// What one server achieved in one scenario.
#[derive(Default)]
pub(crate) struct Measurements {
    rows: Vec<Measurement>,
    failed: bool,
}

struct Measurement {
    /// Includes the unit.
    name: String,
    value: f64,
    text: String,
}

impl Measurements {
    pub(crate) fn count(&mut self, name: &str, count: u64) {
        self.add(name.to_owned(), count as f64, count.to_string());
    }

    pub(crate) fn kilobytes(&mut self, name: &str, bytes: u64) {
        self.quantity(name, "kB", bytes as f64 / 1e3);
    }

    pub(crate) fn megabytes(&mut self, name: &str, bytes: u64) {
        self.quantity(name, "MB", bytes as f64 / 1e6);
    }

    pub(crate) fn milliseconds(&mut self, name: &str, time: Duration) {
        self.quantity(name, "ms", time.as_secs_f64() * 1e3);
    }

    pub(crate) fn seconds(&mut self, name: &str, time: Duration) {
        self.quantity(name, "s", time.as_secs_f64());
    }

    pub(crate) fn mark_failed(&mut self) {
        self.failed = true;
    }

    fn quantity(&mut self, name: &str, unit: &str, value: f64) {
        self.add(format!("{name}, {unit}"), value, rounded(value));
    }

    fn add(&mut self, name: String, value: f64, text: String) {
        eprintln!("    {name}: {text}");
        self.rows.push(Measurement { name, value, text });
    }

    fn get(&self, name: &str) -> Option<&Measurement> {
        self.rows.iter().find(|row| row.name == name)
    }
}

pub(crate) struct Report {
    servers: Vec<&'static str>,
    /// The title of each scenario, and the measurements of each server.
    scenarios: Vec<(String, Vec<Measurements>)>,
}

impl Report {
    pub(crate) fn new(servers: Vec<&'static str>) -> Report {
        Report { servers, scenarios: Vec::new() }
    }

    pub(crate) fn add_scenario(&mut self, title: String) {
        self.scenarios.push((title, self.servers.iter().map(|_| Measurements::default()).collect()));
    }

    /// The measurements of one server in the scenario that was added last.
    pub(crate) fn measurements(&mut self, column: usize) -> &mut Measurements {
        &mut self.scenarios.last_mut().unwrap().1[column]
    }

    pub(crate) fn print(&self) {
        let mut header: Vec<String> = self.servers.iter().map(ToString::to_string).collect();
        if let [first, second] = self.servers[..] {
            header.push(format!("{first} / {second}"));
        }
        let print_row = |name: &str, mut cells: Vec<String>| {
            cells.resize(header.len(), String::new());
            println!("| {name} | {} |", cells.join(" | "));
        };
        print_row("Measurement", header.clone());
        print_row("---", vec!["---:".to_owned(); header.len()]);
        for (title, columns) in &self.scenarios {
            let outcomes = columns.iter().map(|column| if column.failed { "**failed**" } else { "" });
            print_row(&format!("**{title}**"), outcomes.map(str::to_owned).collect());
            // A run that ended early has only the first rows.
            let longest = columns.iter().max_by_key(|column| column.rows.len()).unwrap();
            for Measurement { name, .. } in &longest.rows {
                print_row(name, cells(columns, name));
            }
        }
    }
}

fn cells(columns: &[Measurements], name: &str) -> Vec<String> {
    let found: Vec<Option<&Measurement>> = columns.iter().map(|column| column.get(name)).collect();
    let mut cells: Vec<String> =
        found.iter().map(|row| row.map_or("-", |row| &row.text).to_owned()).collect();
    if let [Some(first), Some(second)] = found[..]
        && second.value > 0.0
    {
        cells.push(rounded(first.value / second.value));
    }
    cells
}

/// About three significant digits.
fn rounded(value: f64) -> String {
    let decimals = match value {
        0.0 | 100.0.. => 0,
        10.0.. => 1,
        1.0.. => 2,
        _ => 3,
    };
    format!("{value:.decimals$}")
}
