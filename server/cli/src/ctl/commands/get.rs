//! `get`: reads a key or a range.

use crate::ctl::args::Given;
use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::{BAD_FEATURE, Failure};
use crate::ctl::flag::Flag;
use crate::ctl::formats::{Answer, Format};
use crate::ctl::key_range::range;
use crate::ctl::session::{Member, Session, Times, within};
use detcd_member::pb::range_request::{SortOrder, SortTarget};
use detcd_member::pb::{RangeRequest, RangeResponse};

pub(in crate::ctl) const COMMAND: Command = Command {
    name: "get",
    takes: "[flags] KEY [RANGE_END]",
    about: "Read a key, or the range [KEY, RANGE_END)",
    flags: &[
        Flag::text(
            "consistency",
            "l",
            "l for a linearizable read, s for a serializable (possibly stale) one",
        )
        .one_of(&["l", "s"]),
        Flag::switch("count-only", "Return only the number of keys (requires -w fields)"),
        Flag::switch("from-key", "Read KEY and all keys after it"),
        Flag::switch("keys-only", "Omit values"),
        Flag::number("limit", "Maximum number of keys (0: no limit)"),
        Flag::number("max-create-rev", "Only keys created at or before this revision"),
        Flag::number("max-mod-rev", "Only keys last modified at or before this revision"),
        Flag::number("min-create-rev", "Only keys created at or after this revision"),
        Flag::number("min-mod-rev", "Only keys last modified at or after this revision"),
        Flag::text("order", "", "Sort order").one_of(&["ASCEND", "DESCEND"]),
        Flag::switch("prefix", "Read all keys that start with KEY"),
        Flag::switch("print-value-only", "Omit keys (requires -w simple)"),
        Flag::number("rev", "Revision to read at (0: latest)"),
        Flag::text("sort-by", "", "Field to sort by")
            .one_of(&["CREATE", "KEY", "MODIFY", "VALUE", "VERSION"]),
        Flag::switch("stream", "Stream the response in chunks, which uses less server memory"),
    ],
    does: Does::Work(|call| Box::pin(get(call))),
    ..PLAIN
};

async fn get(mut call: Call) -> Result<(), Failure> {
    let request = request(&call.given)?;
    let mut session = Session::open(&mut call).await?;
    let given = &call.given;
    let answer = match given.is_on("stream") {
        true => in_pieces(&mut session, request).await?,
        false => {
            session
                .ask(Times::Any, request, async |mut member, request| member.kv.range(request).await)
                .await?
        }
    };
    if given.is_on("count-only") && session.settings.format != Format::Fields {
        return Err(Failure::bad_arguments("--count-only is only for `--write-out=fields`"));
    }
    let is_value_alone = given.is_on("print-value-only");
    if is_value_alone && session.settings.format != Format::Simple {
        return Err(Failure::bad_arguments("print-value-only is only for `--write-out=simple`"));
    }
    session.print(&Answer::Range(answer, is_value_alone))
}

/// What is asked for.
pub(super) fn request(given: &Given) -> Result<RangeRequest, Failure> {
    if given.plain.is_empty() {
        let text = "get command needs one argument as key and an optional argument as range_end";
        return Err(Failure::bad_arguments(text));
    }
    let (keys_only, count_only) = (given.is_on("keys-only"), given.is_on("count-only"));
    if keys_only && count_only && !(given.is_on("prefix") && given.is_on("from-key")) {
        let text = "`--keys-only` and `--count-only` cannot be set at the same time, choose one";
        return Err(Failure::bad_arguments(text));
    }
    let serializable = is_serializable(&given.text("consistency"))?;
    let (key, range_end) = range(given)?;
    let (sort_order, sort_target) = order(given)?;
    let (min_create, max_create) = bounds(given, "create-rev", "CreateRev")?;
    let (min_mod, max_mod) = bounds(given, "mod-rev", "ModRev")?;
    Ok(RangeRequest {
        key: key.into(),
        range_end: range_end.into(),
        limit: given.number("limit"),
        revision: given.number("rev").max(0),
        sort_order: sort_order.into(),
        sort_target: sort_target.into(),
        serializable,
        keys_only,
        count_only,
        min_mod_revision: min_mod,
        max_mod_revision: max_mod,
        min_create_revision: min_create,
        max_create_revision: max_create,
    })
}

pub(super) fn is_serializable(consistency: &str) -> Result<bool, Failure> {
    match consistency {
        "l" => Ok(false),
        "s" => Ok(true),
        other => Err(Failure::new(BAD_FEATURE, format!("unknown consistency flag {other:?}"))),
    }
}

fn order(given: &Given) -> Result<(SortOrder, SortTarget), Failure> {
    let (order, target) = (given.text("order"), given.text("sort-by"));
    let sort_order = match order.to_uppercase().as_str() {
        "" => SortOrder::None,
        "ASCEND" => SortOrder::Ascend,
        "DESCEND" => SortOrder::Descend,
        _ => return Err(Failure::new(BAD_FEATURE, format!("bad sort order {order}"))),
    };
    let sort_target = match target.to_uppercase().as_str() {
        "" | "KEY" => SortTarget::Key,
        "CREATE" => SortTarget::Create,
        "MODIFY" => SortTarget::Mod,
        "VALUE" => SortTarget::Value,
        "VERSION" => SortTarget::Version,
        _ => return Err(Failure::new(BAD_FEATURE, format!("bad sort target {target}"))),
    };
    // They come so, and a member that need not sort can stop at the limit.
    let is_as_they_come = (sort_order, sort_target) == (SortOrder::Ascend, SortTarget::Key);
    Ok((if is_as_they_come { SortOrder::None } else { sort_order }, sort_target))
}

fn bounds(given: &Given, flag: &str, shown: &str) -> Result<(i64, i64), Failure> {
    let [min, max] = ["min", "max"].map(|end| given.number(&format!("{end}-{flag}")));
    if max > 0 && min > max {
        return Err(Failure::new(BAD_FEATURE, format!("getMin{shown}(={min}) > getMax{shown}(={max})")));
    }
    Ok((min.max(0), max.max(0)))
}

/// By the call that sends an answer in messages of some size.
async fn in_pieces(session: &mut Session, request: RangeRequest) -> Result<RangeResponse, Failure> {
    let answer_max = session.settings.answer_max;
    let all = async {
        let call = async |mut member: Member, request: RangeRequest| member.kv.range_stream(request).await;
        let mut pieces = session.ask_for_long(Times::Any, request, call).await?;
        let mut all = RangeResponse::default();
        while let Some(piece) = pieces.message().await?.map(|piece| piece.range_response.unwrap_or_default())
        {
            all.header = piece.header.or(all.header);
            all.kvs.extend(piece.kvs);
            all.more |= piece.more;
            all.count = all.count.max(piece.count);
        }
        Ok(all)
    };
    within(answer_max, all).await.unwrap_or_else(|| Err(session.too_late()))
}
