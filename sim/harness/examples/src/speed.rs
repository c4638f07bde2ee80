//! Runs 2,000 seeds of each fixed example, and prints the speed of the simulation as a Markdown table.

use detcd_harness::{Failure, Simulation};
use detcd_harness_examples::{EXAMPLES, Version};
use std::time::Instant;

fn main() -> Result<(), Box<Failure>> {
    println!(
        "| Example | First failing seed of the bug | Passing seeds of the fix | Simulated seconds per second |"
    );
    println!("| --- | ---: | ---: | ---: |");
    for (name, example) in EXAMPLES {
        let buggy =
            Simulation::new().seeds(0..200).try_run(move |scenario| example(scenario, Version::Buggy));
        let first = buggy.map_or_else(|failure| failure.seed.to_string(), |_| "none".to_owned());
        let started = Instant::now();
        let report =
            Simulation::new().seeds(0..2000).try_run(move |scenario| example(scenario, Version::Fixed))?;
        println!(
            "| {name} | {first} | {} | {:.0} |",
            report.seeds,
            report.simulated.div_duration_f64(started.elapsed())
        );
    }
    Ok(())
}
