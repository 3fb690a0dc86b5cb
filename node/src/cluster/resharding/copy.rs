//! The source's copy: steps of keys and writes at the permitted rate, until the target is close enough for the
//! handover.

use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};

use redoubt_cluster::migration::{Answer, Input, Phase, Progress, Request, Verb};
use redoubt_engine::Engine;
use redoubt_engine::resharding::libraries::Purpose;

use super::link::{Link, Sent};
use super::{decide, growing_pause, migration_turn};
use crate::clock::nap;
use crate::pace::Courtesy;
use crate::shared::Shared;

/// The maximum size of a piece that the target stores in one step, in bytes.
const PIECE_BYTES: usize = 32 * 1024;
/// The number of pieces sent per second under a rate limit, which determines their size.
const PIECES_PER_S: u64 = 20;
/// The number of bytes after which the source waits for the target's replicas and disk, which would otherwise fall
/// behind without bound.
const SYNC_BYTES: u64 = 32 << 20;
/// The handover begins when fewer bytes than this are left to send. The limit doubles with every other attempt, so that
/// no load prevents a handover.
const LAST_BYTES: usize = 16 * 1024;
/// The interval at which writes are sent while an operator has paused the copy.
const PAUSED_TURN: Duration = Duration::from_millis(20);

pub(super) struct Copier {
    shared: Arc<Shared>,
    /// The job's SYNC request.
    sync: Request,
    progress: Progress,
    /// This job's share of the rate limit, in bytes a second.
    rate: Option<u64>,
    /// The time since which the copy has run at this rate, and how many keys were done then.
    measured_from: (Instant, u64),
    synced_bytes: u64,
    courtesy: Courtesy,
    /// The number of handover attempts, and the time of the first.
    attempts: Option<(u32, Instant)>,
    /// The commands that carried the function libraries and the scripts, and when they were sent: the last step of the copy.
    libraries: Option<(Vec<u8>, Instant)>,
}

impl Copier {
    pub fn begin(shared: &Arc<Shared>, sync: Request) -> Copier {
        let keys_total = shared.lock().engine.begin_export(sync.name, sync.slots.clone());
        let progress = Progress { keys_total, ..Progress::default() };
        Copier {
            shared: shared.clone(),
            sync,
            progress,
            rate: None,
            measured_from: (Instant::now(), 0),
            synced_bytes: 0,
            courtesy: Courtesy::PRESSED,
            attempts: None,
            libraries: None,
        }
    }

    /// The first step: lets the target refuse our function libraries before any key is sent.
    pub fn greet(&mut self, link: &mut Link) -> Sent {
        let libraries = self.shared.lock().engine.export_libraries(Purpose::Check);
        self.send(link, &libraries)?;
        link.drain()
    }

    /// Sends the next keys and writes; when all keys are sent, tries to begin the handover.
    pub fn turn(&mut self, link: &mut Link) -> Sent {
        let (shared, name) = (self.shared.clone(), self.sync.name);
        let began = Instant::now();
        let ((writes, batch), is_through, commands) = shared.background_turn(|core| {
            let engine = &mut core.engine;
            self.report(engine)?;
            let most_bytes = if self.progress.paused { 0 } else { self.piece_bytes() };
            let read = engine.read_export(name, most_bytes);
            Sent::Ok((read, engine.export_backlog(name).is_some(), engine.figures.stats.commands))
        })?;
        self.count(batch.keys, is_through);
        self.send(link, &writes)?;
        batch.encode(|bytes| self.send_keys(link, bytes))?;
        if self.progress.paused {
            sleep(PAUSED_TURN);
            link.send(&self.progress, b"")?;
        } else if is_through {
            if self.is_saved(link)? {
                self.approach(link)?;
            }
        } else if self.rate.is_none() {
            self.courtesy.after(began.elapsed().as_nanos() as u64, commands, nap);
        }
        if self.rate.is_some() || self.progress.paused {
            // Read all answers now: at a low rate, a refusal would stay unread in the window for long.
            link.drain()?;
        }
        Ok(())
    }

    /// Sends all remaining data, while commands are held back.
    pub fn finish(mut self, link: &mut Link) -> Sent {
        let shared = self.shared.clone();
        let ((writes, batch), libraries) = {
            let engine = &mut shared.lock().engine;
            self.report(engine)?;
            (engine.read_export(self.sync.name, usize::MAX), code_of(engine))
        };
        if self.libraries.take().is_some_and(|(sent, _)| sent != libraries) {
            self.send(link, &libraries)?;
        }
        self.send(link, &writes)?;
        batch.encode(|bytes| self.send(link, bytes))
    }

    /// Sends the function libraries, and from the next step on asks the target whether it has everything on its disk.
    /// That step has also sent the keys that were spoiled during the walk.
    fn is_saved(&mut self, link: &mut Link) -> Sent<bool> {
        let name = self.sync.name;
        if self.shared.lock().engine.resharding.migrations.job(name).is_some_and(|job| job.is_saved()) {
            return Ok(true);
        }
        match &self.libraries {
            None => {
                let libraries = code_of(&self.shared.lock().engine);
                self.send(link, &libraries)?;
                self.libraries = Some((libraries, Instant::now()));
                return Ok(false);
            }
            Some((_, since)) => match link.ask(&Request { verb: Verb::Save, ..self.sync.clone() })? {
                Answer::Ok => {}
                Answer::Open => {
                    sleep(growing_pause(*since));
                    return Ok(false);
                }
                other => return Err(other),
            },
        }
        migration_turn(&self.shared, |engine| {
            decide(engine, |all, host| all.handle(host, name, Input::Saved(Ok(()))))
        });
        Ok(true)
    }

    fn approach(&mut self, link: &mut Link) -> Sent {
        let (attempts, since) = self.attempts.unwrap_or((0, Instant::now()));
        self.attempts = Some((attempts + 1, since));
        if attempts > 16 {
            sleep(growing_pause(since));
        }
        self.synchronise(link)?;
        let (name, most_bytes) = (self.sync.name, LAST_BYTES << (attempts / 2).min(16));
        migration_turn(&self.shared, |engine| {
            if engine.export_backlog(name).is_some_and(|bytes| bytes <= most_bytes) {
                decide(engine, |all, host| all.handle(host, name, Input::CaughtUp));
            }
        });
        Ok(())
    }

    fn synchronise(&mut self, link: &mut Link) -> Sent {
        self.synced_bytes = self.progress.bytes_done;
        match link.ask(&self.sync)? {
            Answer::Ok => Ok(()),
            other => Err(other),
        }
    }

    fn send(&mut self, link: &mut Link, bytes: &[u8]) -> Sent {
        self.progress.bytes_done += bytes.len() as u64;
        bytes.chunks(PIECE_BYTES).try_for_each(|piece| link.send(&self.progress, piece))
    }

    /// The rate limit counts keys only. Writes have to go at the clients' rate, or they would pile up.
    fn send_keys(&mut self, link: &mut Link, mut bytes: &[u8]) -> Sent {
        while !bytes.is_empty() {
            let (piece, rest) = bytes.split_at(self.piece_bytes().min(bytes.len()));
            bytes = rest;
            let began = Instant::now();
            self.send(link, piece)?;
            if self.progress.bytes_done >= self.synced_bytes + SYNC_BYTES {
                self.synchronise(link)?;
            }
            if let Some(rate) = self.rate {
                sleep(
                    Duration::from_secs_f64(piece.len() as f64 / rate as f64).saturating_sub(began.elapsed()),
                );
                self.report(&mut self.shared.clone().lock().engine)?;
            }
        }
        Ok(())
    }

    fn piece_bytes(&self) -> usize {
        self.rate.map_or(PIECE_BYTES, |rate| (rate / PIECES_PER_S).clamp(1, PIECE_BYTES as u64) as usize)
    }

    fn count(&mut self, keys: u64, is_through: bool) {
        let Progress { keys_done, keys_total, eta_ms, .. } = &mut self.progress;
        let (since, before) = self.measured_from;
        let (spent_ms, left) = (since.elapsed().as_millis() as u64, keys_total.saturating_sub(*keys_done));
        *eta_ms = spent_ms.saturating_mul(left).checked_div(*keys_done - before);
        *keys_done += keys;
        // Correct the total number of keys, since clients add and delete keys during the copy.
        *keys_total = if is_through { *keys_done } else { (*keys_total).max(*keys_done) };
    }

    /// Reports the copy's progress to the job, and reads the operator's settings for it. Fails if the job has ended.
    fn report(&mut self, engine: &mut Engine) -> Sent {
        let now = engine.migration_time();
        let all = &mut engine.resharding.migrations;
        let copies =
            all.jobs().iter().filter(|job| job.phase == Phase::Copying && !job.progress.paused).count();
        let limit = engine.settings.config.slot_migration_rate_limit;
        let rate = (limit > 0).then(|| limit.div_ceil(copies.max(1) as u64));
        // A job that has begun again from its record no longer tracks writes, so its copy would be incomplete.
        let job = all.job(self.sync.name).filter(|job| job.phase.can_stop() || job.phase == Phase::Holding);
        let job = job.ok_or_else(|| Answer::Refused("The migration has ended".into()))?;
        if std::mem::replace(&mut self.rate, rate) != rate || job.progress.paused {
            self.measured_from = (Instant::now(), self.progress.keys_done);
        }
        self.progress.paused = job.progress.paused;
        (job.progress, job.heard) = (self.progress, now);
        Ok(())
    }
}

/// The commands that load the function libraries and the scripts on the target.
fn code_of(engine: &Engine) -> Vec<u8> {
    [engine.export_libraries(Purpose::Load), engine.export_scripts()].concat()
}
