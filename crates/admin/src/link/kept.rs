//! The links that surveys leave open for the next survey.
//!
//! A link that is open says nothing about the logins and certificates that a new one would meet. So links are kept only
//! while a verb asks for that, in work that surveys often and changes neither.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use super::{Address, Link};
use crate::Result;

/// The idle links, by their addresses, or `None` while none are kept. Clones share them.
#[derive(Clone, Default)]
pub struct KeptLinks(Arc<Mutex<Option<BTreeMap<Address, Link>>>>);

impl KeptLinks {
    /// Keeps links while `work` runs.
    pub fn during<T>(&self, work: impl FnOnce() -> T) -> T {
        self.0.lock().get_or_insert_default();
        let done = work();
        self.0.lock().take();
        done
    }

    /// Puts questions that change nothing to the server at `address`. If a kept link fails, its server may have restarted
    /// unnoticed, so they are put again over a new one.
    pub(crate) fn ask<T>(
        &self,
        address: &Address,
        connect: impl FnOnce() -> Result<Link>,
        ask: impl Fn(&Link) -> Result<T>,
    ) -> Result<T> {
        let kept = self.0.lock().as_mut().and_then(|links| links.remove(address));
        let (answer, link) = match kept.filter(|link| !link.is_closed()).map(|link| (ask(&link), link)) {
            Some((Ok(answer), link)) => (answer, link),
            _ => {
                let link = connect()?;
                (ask(&link)?, link)
            }
        };
        if let Some(links) = self.0.lock().as_mut() {
            links.insert(address.clone(), link);
        }
        Ok(answer)
    }
}
