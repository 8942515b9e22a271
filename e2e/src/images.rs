//! The names of the images under test.

use std::path::PathBuf;

#[derive(Clone, clap::Args)]
pub(crate) struct Images {
    /// The prefix of the image names.
    #[arg(long = "repository", default_value = "localhost")]
    prefix: String,
    /// The tag of the images.
    #[arg(long, default_value = env!("CARGO_PKG_VERSION"))]
    pub(crate) tag: String,
    /// The tag of the previous release's images.
    #[arg(long, requires = "previous_sources")]
    pub(crate) previous_tag: Option<String>,
    /// The folder with the sources of that release, for its charts.
    #[arg(long, value_name = "FOLDER", requires = "previous_tag")]
    pub(crate) previous_sources: Option<PathBuf>,
}

impl Images {
    pub(crate) fn repository(&self, name: &str) -> String {
        format!("{}/{name}", self.prefix)
    }

    pub(crate) fn reference(&self, name: &str) -> String {
        format!("{}:{}", self.repository(name), self.tag)
    }

    /// Whether the charts name these images by default.
    pub(crate) fn are_default(&self) -> bool {
        self.prefix == "localhost" && self.tag == env!("CARGO_PKG_VERSION")
    }
}
