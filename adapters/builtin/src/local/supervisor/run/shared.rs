//! The supervisor's part in a shared folder: the ranks start after rank 0, and it saves after they have ended.

use super::Supervision;
use crate::local::{clock, shared};
use adapter_contract::SHARED_FOLDER_VARIABLE;
use adapter_contract::gang::RANKS_VARIABLE;
use adapter_files::checkpoint::Ending;
use adapter_files::shared::Member;
use cpi::reason::ReasonCode;
use nix::sys::wait::WaitStatus;
use std::io;

const POLL_MS: u64 = 100;
/// How long a rank 0 that has failed waits for the others. They are stopped only once it has reported its end.
const FAILED_WAIT_MS: u64 = 5000;

impl Supervision<'_> {
    /// Call this before the barrier. A failure becomes the `cause`.
    pub(super) fn join_shared_folder(&mut self) {
        let env = &self.record.request.env;
        let Some(path) = env.get(SHARED_FOLDER_VARIABLE).filter(|_| self.cause.is_none()) else { return };
        let Some(run) = shared::of(&self.folder.0) else { return };

        let ranks = env.get(RANKS_VARIABLE).and_then(|ranks| ranks.parse().ok()).unwrap_or(1);
        match Member::join(run, path, self.record.rank().unwrap_or(0), ranks) {
            Ok(member) => self.shared = Some(member),
            Err(reason) => self.cause = Some(reason),
        }
    }

    /// Call this after the barrier. Returns when the command may start, or the run has a `cause`.
    pub(super) fn wait_for_shared_folder(&mut self) -> io::Result<()> {
        while self.cause.is_none() {
            match self.shared.as_mut().map_or(Ok(true), Member::may_start) {
                Ok(true) if self.shared.is_none() || !self.lapsed => break,
                Ok(_) => self.turn(Some(clock::boot_ms() + POLL_MS))?,
                Err(reason) => self.cause = Some(reason),
            }
        }
        Ok(())
    }

    pub(super) fn beat_shared_folder(&mut self) {
        let Some(mut member) = self.shared.take() else { return };
        member.beat(&|| self.pids().list_quickly());
        self.shared = Some(member);
    }

    /// Whether another rank is writing into the checkpoint's folder.
    pub(super) fn is_shared_checkpoint_busy(&self) -> bool {
        self.shared.as_ref().is_some_and(Member::is_busy) && self.shares_checkpoint()
    }

    fn shares_checkpoint(&self) -> bool {
        let path = self.record.request.env.get(SHARED_FOLDER_VARIABLE);
        adapter_contract::shares_checkpoint(path, &self.record.options)
    }

    /// Call this after all the run's processes have ended. On rank 0, waits for those of the other ranks, and returns how
    /// they ended if they wrote into its checkpoint.
    pub(super) fn leave_shared_folder(&mut self) -> io::Result<Ending> {
        let Some(member) = &mut self.shared else { return Ok(Ending::Orderly) };
        member.set_ended(match self.status {
            Some(WaitStatus::Exited(_, code)) => Ending::of(Some(code), None, &self.logs.tails()),
            Some(WaitStatus::Signaled(_, signal, _)) => Ending::of(None, Some(signal as i32), ""),
            _ => Ending::Failed,
        });
        if !member.is_first() || self.status.is_none() {
            return Ok(Ending::Orderly);
        }

        let mut deadline_ms = None;
        let ending = loop {
            if let Some(ending) = self.shared.as_mut().and_then(Member::others_ending) {
                break ending;
            }

            let now_ms = clock::boot_ms();
            deadline_ms = deadline_ms.or_else(|| self.shared_deadline_ms(now_ms));
            if deadline_ms.is_some_and(|deadline_ms| now_ms >= deadline_ms) {
                break Ending::Crashed;
            }
            self.turn(Some(now_ms + POLL_MS))?;
        };
        Ok(if self.shares_checkpoint() { ending } else { Ending::Orderly })
    }

    /// Until when rank 0 waits for the others. There is no limit while the run may still succeed.
    fn shared_deadline_ms(&self, now_ms: u64) -> Option<u64> {
        if self.cause.is_none() && matches!(self.status, Some(WaitStatus::Exited(_, 0))) {
            return None;
        }

        // These stop all ranks at once, with the same grace period.
        let is_time_limit = self.cause.as_ref().is_some_and(|cause| cause.code == ReasonCode::TimeLimit);
        let grace_ends_ms = self.kill_at_ms.filter(|_| self.cancelled || is_time_limit);
        Some(grace_ends_ms.unwrap_or(0).max(now_ms) + FAILED_WAIT_MS)
    }
}
