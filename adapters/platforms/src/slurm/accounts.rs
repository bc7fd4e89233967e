//! The Unix users that jobs run as: the main account, and those that the site provides for origins or pools.
//!
//! Each user submits and cancels its own jobs. The main account polls for all of them, unless Slurm hides other users' jobs.

use super::answers::Job;
use super::commands::Commands;
use super::config::SlurmConfig;
use super::convert::Converter;
use super::listing::Listing;
use super::rest::Rest;
use super::site::Site;
use super::token::Tokens;
use super::transport::Transport;
use adapter_contract::contract::AdapterError;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

pub(super) struct Accounts {
    pub main: Arc<dyn Transport>,
    others: BTreeMap<String, Arc<dyn Transport>>,
    /// The operator's word that Slurm hides other users' jobs. slurmrestd does not report that.
    has_private_jobs: bool,
}

impl Accounts {
    /// Creates the transports, without waiting for Slurm.
    pub fn open(config: &SlurmConfig, site: &Site, converter: &Arc<Converter>) -> Result<Self, AdapterError> {
        let mut others: BTreeMap<String, Arc<dyn Transport>> = BTreeMap::new();
        let main: Arc<dyn Transport> = if let Some(settings) = &site.commands {
            let main = Commands::new(settings, config, &site.users(), Arc::clone(converter));
            for user in site.users() {
                others.insert(user.to_owned(), Arc::new(main.as_user(settings, user)));
            }
            Arc::new(main)
        } else {
            for user in site.users() {
                let own = site.tokens.get(user).cloned();
                let tokens = if own.is_some() { Tokens::from_source(own) } else { Tokens::new(config, site) };
                let config = SlurmConfig { user: user.to_owned(), ..config.clone() };
                others.insert(user.to_owned(), Arc::new(Rest::new(&config, tokens, Arc::clone(converter))?));
            }
            Arc::new(Rest::new(config, Tokens::new(config, site), Arc::clone(converter))?)
        };
        Ok(Self { main, others, has_private_jobs: site.private_jobs })
    }

    /// The transport of a user from the configuration, or else of the main account.
    pub fn of(&self, user: Option<&str>) -> &dyn Transport {
        user.and_then(|user| self.others.get(user)).unwrap_or(&self.main).as_ref()
    }

    pub fn keep_credentials(&self) {
        self.main.keep_credentials();
        for account in self.others.values() {
            account.keep_credentials();
        }
    }

    /// Notes for the health, the main account's first.
    pub fn notes(&self) -> Vec<String> {
        let mut notes = self.main.notes();
        // Users that share a login or a token have the same notes.
        let main_outage = self.main.outage().map(|error| error.reason.detail);
        for account in self.others.values() {
            let outage = account.outage().map(|error| error.reason.detail).filter(|_| main_outage.is_none());
            for note in outage.into_iter().chain(account.notes()) {
                if !notes.contains(&note) {
                    notes.push(note);
                }
            }
        }
        notes
    }

    /// Renews the logins that polls do not use, so that the health shows a lost one before a job needs it.
    pub async fn renew_logins(&self) {
        for account in self.others.values() {
            // If the host is unreachable, each attempt would only wait for its timeout.
            if self.main.outage().is_none() {
                account.renew_login().await;
            }
        }
    }

    /// The accounts whose lists together have every job.
    async fn listers(&self) -> Result<Vec<Arc<dyn Transport>>, AdapterError> {
        let mut listers = vec![Arc::clone(&self.main)];
        if !self.others.is_empty() && (self.has_private_jobs || self.main.hides_jobs().await?) {
            listers.extend(self.others.values().cloned());
        }
        Ok(listers)
    }

    pub async fn jobs(&self, timeout: Duration) -> Result<Listing, AdapterError> {
        let mut all = Listing::default();
        for account in self.listers().await? {
            let listing = account.jobs(timeout).await?;
            all.records += listing.records;
            all.jobs.extend(listing.jobs);
        }
        Ok(all)
    }

    pub async fn job(&self, number: i64) -> Result<Vec<Job>, AdapterError> {
        for account in self.listers().await? {
            let records = account.job(number).await?;
            if !records.is_empty() {
                return Ok(records);
            }
        }
        Ok(Vec::new())
    }

    /// Cancels a job as its user.
    pub async fn delete(&self, job: &Job) -> Result<(), AdapterError> {
        let mut outcome = self.of(Some(job.user_name.as_str())).delete(job.handle()).await;

        // Old releases of slurmrestd do not name the user, so each one tries.
        if job.user_name.is_empty() {
            for account in self.others.values() {
                if outcome.is_err() {
                    outcome = account.delete(job.handle()).await;
                }
            }
        }
        outcome
    }
}
