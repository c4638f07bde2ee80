//! The released API is a faithful subset of the simulator.

use detcd_sim::case::Case;
use sim_core::case::Case as FullCase;

#[test]
fn case_parses_losslessly_or_is_rejected() {
    let (mut exact, mut rejected) = (0, 0);
    for seed in 0..100 {
        let (released, full) = (Case::draw(seed), FullCase::draw(seed));
        assert_eq!(Case::parse(&released.to_text()).as_ref(), Ok(&released), "seed {seed}");
        match Case::parse(&full.to_text()) {
            Ok(parsed) => {
                assert_eq!(FullCase::from(&parsed), full, "seed {seed}");
                exact += 1;
            }
            Err(error) => {
                assert!(error.contains("detcd-sim replay"), "seed {seed}: {error}");
                rejected += 1;
            }
        }
    }
    assert!(exact > 0 && rejected > 0, "{exact} were read, and {rejected} rejected");
}

#[test]
fn released_case_reproduces_same_run() {
    let released = detcd_sim::runner::run_twice(&Case::standard(1, 1000)).unwrap();
    assert_eq!(sim_core::runner::run_twice(&FullCase::standard(1, 1000)), Ok(released));
}
