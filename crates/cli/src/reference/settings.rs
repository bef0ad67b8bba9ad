//! Lists the server settings, from the flags of `atomix serve`.

use atomix_service::internal::Setting;

use super::markdown::table;

const INTRODUCTION: &str = "\
This page lists the settings of `atomix serve` and of embedded servers. A setting such as `data-dir` has that
name in the configuration file, the flag `--data-dir`, and the environment variable `ATOMIX_DATA_DIR`.
[Configuration](../operations/configuration.md) explains which of them takes precedence, and which settings a
running server can reload.
";

const UNITS: &str = "
## Units

Settings and command-line options use the same units. In the configuration file, you must put a value with a
unit in quotes.

| Unit | Format | Examples |
|---|---|---|
| `DURATION` | A number followed by `ms`, `s`, `m`, `h`, `d` or `w`. You can combine units, starting with the largest. | `1.5s`, `1h30m` |
| `SHORTEST..LONGEST` | A range of two durations. | `300ms..600ms` |
| `BYTES` | A number with an optional unit. `KiB`, `MiB` and `GiB` (or `Ki`, `Mi` and `Gi`) are powers of 1,024, and `kB`, `MB` and `GB` (or `k`, `M` and `G`) are powers of 1,000. | `4096`, `512Mi`, `1.5GB` |
| `BOOL` | `true` or `false`. A flag without a value means `true`. | `--require-auth` |
";

pub(super) fn page() -> String {
    let rows = Setting::all().map(|setting| {
        let (meaning, default) = setting.help();
        let default = if default == "-" { String::new() } else { format!(" Default: {default}.") };
        [format!("{} {}", setting.name(), setting.unit()), format!("{meaning}.{default}")]
    });
    format!("{INTRODUCTION}{}{UNITS}", table(["Setting", "Description"], rows))
}
