//! The start of a record, which the reader and the outline share.

use redoubt_wire::slots::SLOT_COUNT;

use super::module::MODULE_UINT;
use super::opcode;
use super::scan::{Parsed, numbers};

/// The start of an RDB record: an opcode with its operands, or a value type.
pub(super) enum RecordHead {
    Aux,
    Function,
    ModuleAux { id: u64 },
    SelectDb(u64),
    ResizeDb { keys: u64, expires: u64 },
    SlotInfo,
    SlotImportOrKeyMeta,
    TemplateOrCommand,
    NoEvict,
    ExpiryMs(i64),
    Idle(u64),
    Freq(u8),
    Eof,
    Type(u8),
}

pub(super) fn record_head(bytes: &[u8]) -> Parsed<RecordHead> {
    let Some(&first) = bytes.first() else { return Ok(None) };
    let after = &bytes[1..];
    Ok(match first {
        opcode::AUX => Some((RecordHead::Aux, 1)),
        opcode::FUNCTION => Some((RecordHead::Function, 1)),
        opcode::SLOT_IMPORT_OR_KEY_META => Some((RecordHead::SlotImportOrKeyMeta, 1)),
        opcode::TEMPLATE_OR_COMMAND => Some((RecordHead::TemplateOrCommand, 1)),
        opcode::NO_EVICT => Some((RecordHead::NoEvict, 1)),
        opcode::FUNCTION_PRE_RELEASE => return Err("Pre-release function format not supported.".into()),
        opcode::MODULE_AUX => {
            let head = numbers(bytes, 1)?;
            if head.is_some_and(|([_, when_opcode, _], _)| when_opcode != MODULE_UINT) {
                return Err("bad when_opcode".into());
            }
            head.map(|([id, _, _], length)| (RecordHead::ModuleAux { id }, length))
        }
        opcode::SELECT_DB => numbers(bytes, 1)?.map(|([db], length)| (RecordHead::SelectDb(db), length)),
        opcode::RESIZE_DB => numbers(bytes, 1)?
            .map(|([keys, expires], length)| (RecordHead::ResizeDb { keys, expires }, length)),
        opcode::SLOT_INFO => numbers::<3>(bytes, 1)?.map(|(_, length)| (RecordHead::SlotInfo, length)),
        opcode::EXPIRE_MS => {
            after.first_chunk().map(|&raw| (RecordHead::ExpiryMs(i64::from_le_bytes(raw)), 9))
        }
        opcode::EXPIRE_SECONDS => {
            after.first_chunk().map(|&raw| (RecordHead::ExpiryMs(i32::from_le_bytes(raw) as i64 * 1000), 5))
        }
        opcode::IDLE => numbers(bytes, 1)?.map(|([seconds], length)| (RecordHead::Idle(seconds), length)),
        opcode::FREQ => after.first().map(|&freq| (RecordHead::Freq(freq), 2)),
        opcode::EOF => Some((RecordHead::Eof, 1)),
        opcode::FIRST.. => return Err(unknown_type(first)),
        kind => Some((RecordHead::Type(kind), 1)),
    })
}

/// Redis's words for a record that begins with an unknown number.
pub(super) fn unknown_type(number: u8) -> String {
    format!("Unknown RDB encoding type {number}")
}

/// Parses the first and the last slot of a range.
pub(super) fn slot_range(bytes: &[u8]) -> Parsed<(u16, u16)> {
    let Some(([first, last], length)) = numbers(bytes, 0)? else { return Ok(None) };
    if first > last || last >= SLOT_COUNT.into() {
        return Err(format!("slot range {first}-{last}"));
    }
    Ok(Some(((first as u16, last as u16), length)))
}
