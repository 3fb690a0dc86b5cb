//! `reshard`: moves a number of slots to one master. Each source gives in proportion to what it has.

use redoubt_wire::slot_set::SlotSet;
use redoubt_wire::slots::SLOT_COUNT;

use super::args::Reshard;
use super::check;
use super::shares::{self, Move};
use super::survey::Survey;
use super::transfer::{self, Plan};
use redoubt_admin::link::nodes::ranges_text;
use redoubt_admin::{Admin, Error, Result, error};

pub(super) fn run(admin: &Admin, args: &Reshard) -> Result {
    let (mut survey, note) = transfer::prepare(admin, &args.entry, &args.moving, "before resharding")?;
    let count = args.slots.map_or_else(|| ask_count(admin), Ok)?;
    let to = match &args.to {
        Some(name) => master(&survey, name)?,
        None => ask(admin, "What is the receiving node ID? ", "--cluster-to", |name| master(&survey, name))?,
    };
    let from = if args.from.is_empty() { ask_sources(admin, &survey, to)? } else { args.from.clone() };
    let request = format!("reshard {count} slots from {} to {}", from.join(","), survey.nodes[to].me.id);
    let slots = if note.request == request {
        admin.out.say(">>> Going on with the plan of the interrupted run");
        note.slots()
    } else {
        choose_slots(admin, &survey, &from, to, count.into())?
    };
    let moves = survey.nodes.iter().enumerate().map(|(from, node)| Move {
        from,
        to,
        slots: node.me.slots.common(&slots),
    });
    let moves: Vec<Move> = moves.filter(|step| step.from != to && !step.slots.is_empty()).collect();
    show(admin, &survey, &moves, to);
    let plan = Plan::new(admin, &survey, moves, &args.moving)?;
    if admin.stops_here() {
        return Ok(());
    }
    admin.out.confirm("Do you want to proceed with the proposed reshard plan (yes/no)? ")?;
    plan.carry_out(admin, &mut survey, request)
}

fn choose_slots(admin: &Admin, survey: &Survey, from: &[String], to: usize, count: usize) -> Result<SlotSet> {
    let mut sources: Vec<usize> = match from.iter().any(|name| name == "all") {
        true => (0..survey.nodes.len()).filter(|node| *node != to).collect(),
        false => from.iter().map(|name| source(survey, name, to)).collect::<Result<_>>()?,
    };
    sources.sort_unstable();
    sources.dedup();
    let owned: Vec<&SlotSet> = sources.iter().map(|node| &survey.nodes[*node].me.slots).collect();
    let has: Vec<usize> = owned.iter().map(|slots| slots.len()).collect();
    let available = has.iter().sum();
    match available {
        _ if sources.is_empty() => return Err(Error::refused("No source nodes given, operation aborted.")),
        0 => return Err(Error::refused("The source nodes have no slots, operation aborted.")),
        _ if available < count => {
            admin.out.say(format_args!("*** The source nodes have only {available} slots."))
        }
        _ => {}
    }
    let weights: Vec<f64> = has.iter().map(|has| *has as f64).collect();
    let parts = shares::divide(count.min(available), &weights, &has);
    Ok(owned.iter().zip(parts).flat_map(|(slots, part)| slots.iter().take(part)).collect())
}

fn show(admin: &Admin, survey: &Survey, moves: &[Move], to: usize) {
    let out = &admin.out;
    let describe = |node: usize| out.say(check::describe(survey, &survey.nodes[node], "    "));
    out.say(format_args!(
        "\nReady to move {} slots.",
        moves.iter().map(|step| step.slots.len()).sum::<usize>()
    ));
    out.say("  Source nodes:");
    moves.iter().for_each(|step| describe(step.from));
    out.say("  Destination node:");
    describe(to);
    out.say("  Resharding plan:");
    for Move { from, slots, .. } in moves {
        let id = survey.nodes[*from].me.id;
        match out.is_detailed() {
            true => slots.iter().for_each(|slot| out.say(format_args!("    Moving slot {slot} from {id}"))),
            false => out.say(format_args!("    Moving slots {} from {id}", ranges_text(slots))),
        }
    }
}

fn master(survey: &Survey, name: &str) -> Result<usize> {
    let named = survey.named(name);
    let place = survey.nodes.iter().position(|node| Some(node) == named && node.is_master());
    place.ok_or_else(|| {
        let masters = survey.masters().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        Error::refused(format!("The specified node ({name}) is not known or not a master, please retry. The masters are {masters}."))
    })
}

fn source(survey: &Survey, name: &str, to: usize) -> Result<usize> {
    match master(survey, name)? {
        node if node == to => {
            Err(Error::refused("It is not possible to use the target node as source node."))
        }
        node => Ok(node),
    }
}

/// Prompts until `read` accepts the answer, at most ten times: input piped from `yes |` never ends.
fn ask<T>(admin: &Admin, question: &str, flag: &str, read: impl Fn(&str) -> Result<T>) -> Result<T> {
    for _ in 0..10 {
        match read(&admin.out.ask(question, flag)?) {
            Ok(value) => return Ok(value),
            Err(why) => admin.out.say(why),
        }
    }
    Err(error!("No answer was of use. In a script, pass {flag}."))
}

fn ask_count(admin: &Admin) -> Result<u16> {
    let question = format!("How many slots do you want to move (from 1 to {SLOT_COUNT})? ");
    ask(admin, &question, "--cluster-slots", |answer| {
        let count = answer.parse().ok().filter(|count| (1..=SLOT_COUNT).contains(count));
        count.ok_or_else(|| Error::refused(format!("'{answer}' is not such a number, please retry.")))
    })
}

fn ask_sources(admin: &Admin, survey: &Survey, to: usize) -> Result<Vec<String>> {
    admin.out.say("Please enter all the source node IDs.");
    admin.out.say("  Type 'all' to use all the nodes as source nodes for the hash slots.");
    admin.out.say("  Type 'done' once you entered all the source nodes IDs.");
    let mut names = Vec::new();
    loop {
        let name =
            ask(
                admin,
                &format!("Source node #{}: ", names.len() + 1),
                "--cluster-from",
                |name| match name {
                    "all" | "done" => Ok(name.to_owned()),
                    _ => source(survey, name, to).map(|_| name.to_owned()),
                },
            )?;
        match name.as_str() {
            "all" => return Ok(vec![name]),
            "done" => return Ok(names),
            _ => names.push(name),
        }
    }
}
