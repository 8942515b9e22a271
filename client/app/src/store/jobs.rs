//! The table of requests that are made in the background, and that survive a restart.

use serde::{Deserialize, Serialize};

use super::{Db, to_json};
use crate::error::{ChatError, Result};

#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Job {
    SetFlag {
        conversation: u64,
        key: String,
        is_set: bool,
    },
    MarkThread {
        conversation: u64,
        root: i64,
        seen_up_to: i64,
    },
    /// Reads the name and the last entry of a conversation that the list has not reached.
    Describe {
        conversation: u64,
    },
    /// Reads one message again.
    Reload {
        conversation: u64,
        id: i64,
    },
    DeleteFile {
        url: String,
    },
    Subscribe {
        provider: String,
        token: String,
    },
    Unsubscribe,
    DeleteUpload {
        id: u64,
    },
}

impl Db<'_> {
    pub(crate) fn add_job(&self, job: &Job) -> Result<()> {
        let name = match job {
            Job::SetFlag {
                conversation, key, ..
            } => format!("flag {conversation} {key}"),
            Job::MarkThread {
                conversation,
                seen_up_to,
                ..
            } => format!("mark {conversation} {seen_up_to}"),
            Job::Reload { conversation, id } => format!("reload {conversation} {id}"),
            Job::Subscribe { .. } | Job::Unsubscribe => "push".to_owned(),
            Job::Describe { conversation } => format!("describe {conversation}"),
            Job::DeleteFile { url } => format!("file {url}"),
            Job::DeleteUpload { id } => format!("upload {id}"),
        };
        self.execute(
            "REPLACE INTO jobs (name, body) VALUES (?, ?)",
            (name, to_json(job)),
        )
    }

    pub(crate) fn jobs(&self) -> Result<Vec<(i64, Job)>> {
        let jobs = self.numbered::<String>("SELECT number, body FROM jobs ORDER BY number", ())?;
        jobs.into_iter()
            .map(|(number, json)| {
                Ok((
                    number,
                    serde_json::from_str(&json).map_err(ChatError::corrupt)?,
                ))
            })
            .collect()
    }

    pub(crate) fn finish_job(&self, number: i64) -> Result<()> {
        self.execute("DELETE FROM jobs WHERE number = ?", [number])
    }
}
