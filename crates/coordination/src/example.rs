//! Shared setup for this crate's documentation examples.

/// Wraps `$lines` in a doc test whose hidden setup provides a `loopback`, a `session`, a free `lock` and an
/// `election` with no candidates.
macro_rules! example {
    ($lines:literal) => {
        concat!(
            "\n```\n",
            "# use std::time::Duration;\n",
            "# use atomix_coordination::*;\n",
            "# use atomix_testkit::loopback::Loopback;\n",
            "# #[tokio::main(flavor = \"current_thread\")] async fn main() -> Result<(), Box<dyn std::error::Error>> {\n",
            "# let loopback = Loopback::new(register(atomix_resource::Registry::new()));\n",
            "# let session = loopback.session();\n",
            "# let lock = DistributedLock::open(&session, \"/lock\").await?;\n",
            "# let election = DistributedLeaderElection::open(&session, \"/election\").await?;",
            $lines,
            "# Ok(())\n# }\n```",
        )
    };
}
