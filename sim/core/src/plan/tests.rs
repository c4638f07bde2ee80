use super::*;
use std::collections::BTreeSet;

fn rates(each: u64) -> Rates {
    Rates(FaultClass::all().map(|class| (class, each)).collect())
}

#[test]
fn removing_class_leaves_other_faults_unchanged() {
    let full = Plan::draw(Seed(5), 3, &rates(4));
    let mut without = rates(4);
    without.0.remove(&FaultClass::Cuts);
    let less = Plan::draw(Seed(5), 3, &without);
    let mut kept = full.faults.clone();
    kept.retain(|planned| !matches!(planned.fault, Fault::Cut { .. }));
    assert_eq!(kept, less.faults);
    assert!(less.faults.len() < full.faults.len());
}

#[test]
fn drawn_plans_are_valid_and_round_trip() {
    for (seed, members) in (0..200).flat_map(|seed| [1, 3, 5].map(|members| (seed, members))) {
        let plan = Plan::draw(Seed(seed), members, &rates(6));
        assert_eq!(plan.check(members), Ok(()), "seed {seed}, {members} members");
        let text = serde_json::to_string(&plan).unwrap();
        assert_eq!(serde_json::from_str::<Plan>(&text).unwrap(), plan);
        for PlannedFault { fault, .. } in &plan.faults {
            let text = serde_json::to_string(fault).unwrap();
            assert!(text.starts_with(&format!("{{\"{}\":", fault.name())), "{text}");
        }
    }
}

#[test]
fn every_class_is_drawn() {
    let faults = Plan::draw(Seed(1), 5, &rates(1)).faults;
    let drawn = BTreeSet::from_iter(faults.iter().map(|planned| planned.fault.class()));
    assert_eq!(drawn.len(), FaultClass::all().count());
}

#[test]
fn swizzle_unclogs_links_in_different_order() {
    let mut rates = Rates::default();
    rates.0.insert(FaultClass::Swizzles, 50);
    let is_turned = |planned: &PlannedFault| {
        let Fault::Swizzle { clogs } = &planned.fault else { return false };
        let ends = clogs.iter().map(|clog| clog.after_ms + clog.for_ms);
        !ends.is_sorted() && clogs.iter().map(|clog| clog.after_ms).is_sorted()
    };
    assert!(Plan::draw(Seed(1), 5, &rates).faults.iter().any(is_turned));
}

#[test]
fn unknown_fault_or_field_is_rejected() {
    let read = |text: &str| serde_json::from_str::<Fault>(text).map_err(|error| error.to_string());
    assert_eq!(read(r#"{"kill":{"member":1,"down_ms":5}}"#), Ok(Fault::Kill { member: 1, down_ms: 5 }));
    let unknown = read(r#"{"meteor":{"member":1}}"#).unwrap_err();
    assert!(unknown.contains("unknown variant `meteor`"), "{unknown}");
    let field = read(r#"{"kill":{"member":1,"down_ms":5,"up_ms":1}}"#).unwrap_err();
    assert!(field.contains("unknown field `up_ms`"), "{field}");
}

#[test]
fn invalid_plan_reports_reason() {
    let fault = |fault| PlannedFault { at_ms: 0, fault };
    let plan = |faults| Plan { faults, ends_ms: 1, liveness: Liveness::default() };
    let kill = plan(vec![fault(Fault::Kill { member: 3, down_ms: 1 })]);
    assert_eq!(kill.check(5), Ok(()));
    assert_eq!(
        kill.check(3).unwrap_err(),
        "plan.faults[0] (kill): member 3 does not exist in a cluster of 3 (members count from 0)"
    );
    let replace = || fault(Fault::Replace { member: 0, as_learner: false, lingers_ms: 0 });
    assert_eq!(plan(vec![replace()]).check(3), Ok(()));
    assert!(plan(vec![replace()]).check(1).unwrap_err().contains("does not remove its last voter"));
    let liveness = Liveness { rest: vec![1], down: vec![2], cut: Vec::new() };
    let plan = Plan { liveness, ..plan(Vec::new()) };
    assert_eq!(plan.check(3).unwrap_err(), "plan.aftermath.down: member 2 is not in rest, [1]");
}

#[test]
fn some_plans_concentrate_on_one_member() {
    let rates = Rates([(FaultClass::Kills, 20)].into());
    let is_concentrated = |seed: &u64| {
        let faults = Plan::draw(Seed(*seed), 5, &rates).faults;
        (0..5).any(|member| faults.iter().filter(|planned| planned.fault.members() == [member]).count() >= 14)
    };
    assert!((25..75).contains(&(0..200).filter(is_concentrated).count()));
}
