//! Runs in the project that tutorial.sh creates.

#[test]
fn select_branch_order_is_deterministic() {
    detcd_harness::Simulation::new().seeds(0..2).faults([]).repeat_every_seed().run(|scenario| {
        scenario.node("app", async |node| {
            for _ in 0..40 {
                node.note(tokio::select! { () = async {} => 0, () = async {} => 1 });
            }
        });
    });
}
