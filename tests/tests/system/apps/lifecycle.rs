//! Runs the manual's procedures in a seeded order on a node that holds every feature and skewed data.
//!
//! After each procedure an erasure must complete, and everything else that users can read must be unchanged.
//! The seed chooses the order, the settings and the texts. The nodes choose their own ids and timing.

mod backups;
mod content;
mod procedures;
mod site;

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use chat_tests::wait::until;
use rand::{SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};

use self::{content::Content, site::Site};

/// The seed that runs unless `CHAT_LIFECYCLE_SEED` names another.
const SEED: u64 = 1;
/// A restore repeats the mutes and bans of this time before its backup, which changes when they began.
const REPEATED_BEFORE_BACKUP: Duration = Duration::from_secs(6);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Procedure {
    Grow,
    AddNode,
    Decommission,
    ReplaceNode,
    Split,
    ChangeRetention,
    RotateKeys,
    BackUp,
    Rehearse,
    Restore,
}

impl Procedure {
    const fn prerequisite(self) -> Option<Self> {
        match self {
            Self::AddNode | Self::ReplaceNode | Self::Split => Some(Self::Grow),
            Self::Decommission => Some(Self::AddNode),
            _ => None,
        }
    }

    /// Every procedure once, in any order that is possible.
    fn shuffled(random: &mut StdRng) -> Vec<Self> {
        let mut all = vec![
            Self::Grow,
            Self::AddNode,
            Self::Decommission,
            Self::ReplaceNode,
            Self::Split,
            Self::ChangeRetention,
            Self::RotateKeys,
            Self::BackUp,
            Self::Rehearse,
            Self::Restore,
        ];
        loop {
            all.shuffle(random);
            let is_possible = |at: usize| {
                all[at]
                    .prerequisite()
                    .is_none_or(|it| all[..at].contains(&it))
            };
            if (0..all.len()).all(is_possible) {
                return all;
            }
        }
    }
}

/// A deployment and what its users expect of it.
struct Life {
    site: Site,
    content: Content,
    random: StdRng,
}

impl Life {
    fn run(&mut self, procedure: Procedure) -> Result<()> {
        // The last erasure has flushed the shards, so only the WAL holds these messages.
        self.content.post(&self.site, 2)?;
        self.content.send_encrypted(&self.site)?;
        match procedure {
            Procedure::Grow => self.across_a_backup(Self::grow),
            Procedure::AddNode => self.add_nodes(1),
            Procedure::Decommission => self.decommission(),
            Procedure::ReplaceNode => self.replace_node(),
            Procedure::Split => self.across_a_backup(Self::split),
            Procedure::ChangeRetention => self.change_retention(),
            Procedure::RotateKeys => self.rotate_keys(),
            Procedure::BackUp => self.back_up(),
            Procedure::Rehearse => self.rehearse(),
            Procedure::Restore => self.restore(),
        }?;
        self.site.settle()?;
        self.site.entry = self.site.any_slot(&mut self.random);
        self.content.decrypt(&self.site)?;
        self.content.check_new_writes(&self.site.access())?;
        self.complete_an_erasure()?;
        self.content.check_with_store(&self.site)
    }
}

#[test]
fn no_procedure_changes_what_users_read() -> Result<()> {
    let seed = std::env::var("CHAT_LIFECYCLE_SEED").map_or(Ok(SEED), |it| it.parse())?;
    let mut random = StdRng::seed_from_u64(seed);
    let order = Procedure::shuffled(&mut random);
    println!("seed {seed}: {order:?}");
    let start = Instant::now();
    let site = Site::start(&mut random)?;
    // The restore erases a second user.
    let content = Content::fill(&site, &mut random, order.len() + 1)?;
    let filled = Instant::now();
    let mut life = Life {
        site,
        content,
        random,
    };
    life.set_ample_retention()?;
    until("the mutes and bans are old enough", || {
        filled.elapsed() > REPEATED_BEFORE_BACKUP
    });
    for procedure in order {
        println!("{:>4} s: {procedure:?}", start.elapsed().as_secs());
        life.run(procedure)
            .inspect_err(|_| life.site.print_warnings())
            .with_context(|| format!("{procedure:?} with the seed {seed}"))?;
    }
    // The lowest age limit is a minute, so it comes last, when messages are old enough without a wait.
    println!("{:>4} s: the age limit", start.elapsed().as_secs());
    life.lower_retention_age()?;
    life.content.check_with_store(&life.site)
}
