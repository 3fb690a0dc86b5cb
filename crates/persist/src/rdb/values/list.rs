//! Lists: node by node since version 10, element by element before.

use redoubt_keyspace::object::Value;
use redoubt_values::list::{Nodes, Towards};
use redoubt_values::{List, ListLimits, ListNode, ListPack};

use super::super::encode::{Encoder, Head};
use super::super::scan::{Scan, Scanner};
use super::super::ziplist::read_ziplist;
use super::super::{container, kind};
use super::{Pause, ValueLimits};

/// The first RDB version in which a list may consist of listpacks.
const VERSION_OF_LISTPACKS: u32 = 10;

/// Writes a list in RDB format.
pub(super) fn encode<E>(
    out: &mut Encoder,
    head: Head<'_>,
    list: &List,
    pause: &mut Pause<'_, E>,
) -> Result<(), E> {
    if out.version() < VERSION_OF_LISTPACKS {
        out.begin(head, kind::LIST);
        out.length(list.len() as u64);
        return list.try_for_each(0..list.len(), Towards::Tail, |element| {
            out.entry(element);
            pause(out)
        });
    }
    out.begin(head, kind::LIST_QUICKLIST_2);
    out.length(list.node_count() as u64);
    for node in list.nodes() {
        out.length(if node.is_packed { container::PACKED } else { container::PLAIN });
        match node.is_compressed() {
            true => out.compressed(node.bytes, node.len),
            false => out.text(node.bytes),
        }
        pause(out)?;
    }
    Ok(())
}

/// The state of reading a list from an RDB.
pub(super) enum Reader {
    /// Reading a list that is one ziplist.
    Ziplist,
    /// Reading a list type that starts with a count, which has not been read yet.
    Counted { kind: u8 },
    /// Reading the list element by element.
    Elements { left: u64, list: List },
    /// Reading the list ziplist by ziplist.
    Ziplists { left: u64, list: List },
    /// Reading the list node by node, each preceded by its container type.
    Nodes { left: u64, container: Option<u64>, nodes: Nodes },
}

impl Reader {
    pub(super) fn new(kind: u8) -> Option<Self> {
        match kind {
            kind::LIST_ZIPLIST => Some(Reader::Ziplist),
            kind::LIST | kind::LIST_QUICKLIST | kind::LIST_QUICKLIST_2 => Some(Reader::Counted { kind }),
            _ => None,
        }
    }

    pub(super) fn read(&mut self, scanner: &mut Scanner, limits: &ValueLimits) -> Scan<Option<Value>> {
        let limits = &limits.list;
        loop {
            match self {
                Reader::Ziplist => {
                    let mut list = List::new();
                    let sound = scanner.string()?.with_bytes(|bytes| extend(&mut list, bytes, limits));
                    sound.ok_or_else(|| scanner.corrupt("List ziplist integrity check failed."))?;
                    return Ok(value(list));
                }
                Reader::Counted { kind } => {
                    let left = scanner.number()?;
                    *self = match *kind {
                        kind::LIST => Reader::Elements { left, list: List::new() },
                        kind::LIST_QUICKLIST => Reader::Ziplists { left, list: List::new() },
                        _ => Reader::Nodes { left, container: None, nodes: Nodes::default() },
                    };
                }
                Reader::Elements { left: 0, list } | Reader::Ziplists { left: 0, list } => {
                    return Ok(value(std::mem::take(list)));
                }
                Reader::Nodes { left: 0, nodes, .. } => {
                    return Ok(value(std::mem::take(nodes).finish(limits)));
                }
                Reader::Elements { left, list } => {
                    scanner.string()?.with_bytes(|element| list.push_back(element, limits));
                    *left -= 1;
                }
                Reader::Ziplists { left, list } => {
                    let sound = scanner.string()?.with_bytes(|bytes| extend(list, bytes, limits));
                    sound.ok_or_else(|| scanner.corrupt("Ziplist integrity check failed."))?;
                    *left -= 1;
                }
                Reader::Nodes { left, container, nodes } => {
                    let holds = match *container {
                        Some(holds) => holds,
                        None => *container.insert(scanner.number()?),
                    };
                    let bytes = scanner.string()?.into_vec();
                    nodes.push(node(holds, bytes).map_err(|what| scanner.corrupt(what))?, limits);
                    *container = None;
                    *left -= 1;
                }
            }
        }
    }
}

fn value(list: List) -> Option<Value> {
    (!list.is_empty()).then(|| Value::List(Box::new(list)))
}

/// Appends the elements of a ziplist, if it is valid.
fn extend(list: &mut List, ziplist: &[u8], limits: &ListLimits) -> Option<()> {
    let elements = read_ziplist(ziplist)?;
    elements.iter().for_each(|element| element.with_bytes(|bytes| list.push_back(bytes, limits)));
    Some(())
}

fn node(container: u64, bytes: Vec<u8>) -> Result<ListNode, &'static str> {
    match container {
        container::PLAIN if !bytes.is_empty() => Ok(ListNode::Plain(bytes)),
        container::PACKED if !bytes.is_empty() => match ListPack::from_bytes(bytes) {
            Ok(pack) => Ok(ListNode::Packed(pack)),
            Err(_) => Err("Listpack integrity check failed."),
        },
        _ => Err("Quicklist integrity check failed."),
    }
}
