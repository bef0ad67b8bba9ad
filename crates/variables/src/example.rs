//! Shared setup for the documentation examples.

/// Wraps `$lines` in a doctest in which `session` is a loopback session.
macro_rules! example {
    ($lines:literal) => {
        concat!(
            "\n```\n",
            "# use atomix_variables::*;\n",
            "# use atomix_testkit::loopback::Loopback;\n",
            "# #[tokio::main(flavor = \"current_thread\")] async fn main() -> Result<(), Box<dyn std::error::Error>> {\n",
            "# let session = Loopback::new(register(atomix_resource::Registry::new())).session();",
            $lines,
            "# Ok(())\n# }\n```",
        )
    };
}
