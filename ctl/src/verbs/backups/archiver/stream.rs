//! Uploads a master's stream from its spool, in the segments that the cutter chooses.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use redoubt_admin::Result;
use redoubt_admin::transfer::spool::{Command, Cursor};
use redoubt_archive::cutter::Cutter;
use redoubt_archive::name::{Name, Segment};

use super::blanks::Blanks;
use super::post::{Job, Post, new_tag};
use super::start::Start;
use super::tap::{Ending, Tap};
use super::{POLL, keeper, queue};

/// The time between two segments that are not urgent. Each upload costs money.
const QUIET_INTERVAL: Duration = Duration::from_secs(60);

struct Stream<'a> {
    post: &'a Post,
    tap: Arc<Tap>,
    has_waited: bool,
    /// The archive has all that it can use of this stream.
    is_drained: bool,
    cutter: Cutter,
    blanks: Blanks,
    last_upload: Option<Instant>,
}

/// Archives a stream with its bases until it ends, and returns the reason.
pub fn archive(
    post: &Arc<Post>,
    Start { tap, cutter, offset, end, snapshot, has_waited }: Start,
) -> Result<Infallible> {
    let mut state = post.state();
    (state.end, state.is_streaming, state.is_restorable, state.prunes) = (end, true, false, false);
    state.uploaded.clear();
    drop(state);
    if tap.ending.get().is_none() || snapshot.is_some() {
        keeper::start(post, snapshot);
    }
    let mut stream = Stream {
        post,
        tap,
        has_waited,
        is_drained: false,
        cutter,
        blanks: Blanks::default(),
        last_upload: None,
    };
    let ending = stream.run(offset);
    // An archiver that stops leaves the rest to the next. Otherwise only a spool that cannot be read ends early.
    if stream.is_drained || !post.state().is_closed {
        queue::finish_first(post);
    }
    let mut state = post.state();
    (state.is_streaming, state.ended_streams) = (false, state.ended_streams + 1);
    ending
}

impl Stream<'_> {
    fn run(&mut self, offset: u64) -> Result<Infallible> {
        let (post, ending) = (self.post, self.tap.ending.clone());
        let (mut cursor, mut command) = (Cursor::new(&self.tap.shelf.spool, offset), Command::default());
        loop {
            if post.state().older_rival.is_some() {
                return Err("An older deployment writes to the same archive.".into());
            }
            let ending = ending.get();
            cursor.end = self.tap.shelf.spool.range().end;
            // If the master has got this part from a node that had restarted, the archive's end may lie within a stand-in.
            while cursor.command(&mut command).inspect_err(|_| post.state().needs_snapshot = true)? {
                let args = command.args();
                self.blanks.handle(&args, &command.far, cursor.at);
                self.cutter.handle(&args, cursor.at);
                self.upload()?;
            }
            let interval = Duration::from_millis(post.shared.settings.lock().interval_ms);
            let interval = if self.cutter.is_urgent() || !post.state().is_restorable {
                interval
            } else {
                QUIET_INTERVAL
            };
            if ending.is_some() || self.last_upload.is_none_or(|last| last.elapsed() >= interval) {
                self.cutter.close();
                self.upload()?;
            }
            self.is_drained = ending.is_some();
            match ending {
                // The rest is not known to be kept. The next master has it if it is.
                Some(Ending::Closed(why)) => return Err(why.clone()),
                Some(Ending::Full(why)) => {
                    // A transaction that is larger than the spool would end each further attempt too.
                    post.state().needs_snapshot = self.last_upload.is_none() && !self.has_waited;
                    return Err(why.clone());
                }
                None if !post.pause(POLL) => self.tap.stop(),
                None => {}
            }
        }
    }

    fn upload(&mut self) -> Result {
        while let Some((segment, context)) = self.cutter.poll_output() {
            self.last_upload = Some(Instant::now());
            let tag = if segment.tag.is_dated() { new_tag().dated() } else { new_tag() };
            let (segment, spool) = (Segment { tag, ..segment }, &self.tap.shelf.spool);
            self.post.state().uploading_ms = Some(segment.to_ms);
            let uploaded = self.post.upload(
                Job::Segments,
                Name::Segment(segment),
                &context.line(),
                spool,
                segment.from.offset..segment.to.offset,
                &self.blanks,
            );
            self.post.state().uploading_ms = None;
            uploaded?;
            spool.release(segment.to.offset);
            self.blanks.release(segment.to.offset);
            let mut state = self.post.state();
            state.uploaded.push(segment);
            (state.end, state.prunes) = (Some(segment), self.cutter.owns(0));
        }
        Ok(())
    }
}
