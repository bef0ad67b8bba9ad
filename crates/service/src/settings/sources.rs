//! Reads settings and credentials from environment variables and text files.

use std::ffi::OsString;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use atomix::AccessToken;
use atomix::host::files::{self, Need};

use crate::error::{Result, invalid};

/// The maximum size of a file that `read_text` accepts.
const FILE_BYTES: u64 = 1 << 20;

/// Reads a file in UTF-8, or UTF-16 with a byte order mark, and converts its line endings to `\n`.
pub fn read_text(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(FILE_BYTES + 1).read_to_end(&mut bytes));
    read.map_err(|error| match files::explain(&error, path, Need::Read) {
        Some(cause) => format!("can't read the file: {error}: {cause}"),
        None => format!("can't read the file: {error}; check the path and its permissions"),
    })?;
    if bytes.len() as u64 > FILE_BYTES {
        return Err("the file is larger than 1 MiB; check that the path is correct".into());
    }
    // Decode lossily, because text in another encoding is harmless if it only appears in a comment.
    let (text, ..) = encoding_rs::UTF_8.decode(&bytes);
    if text.contains('\0') {
        return Err("the file is not valid UTF-8: save it as UTF-8".into());
    }
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

/// Returns the name of the environment variable for a setting, such as `ATOMIX_DATA_DIR` for `data-dir`.
pub fn variable(name: &str) -> String {
    format!("ATOMIX_{}", name.to_uppercase().replace('-', "_"))
}

/// Returns the value of a setting's environment variable, or `None` if the variable is unset or empty.
pub fn from_environment(name: &str) -> Option<OsString> {
    std::env::var_os(variable(name)).filter(|value| !value.is_empty())
}

/// Reads an access token from `file`, or from `ATOMIX_TOKEN` if `file` is `None`.
pub fn token(file: Option<&Path>) -> Result<Option<AccessToken>> {
    let (place, text) = match (file, from_environment("token")) {
        (Some(file), _) => {
            // The user may have passed the token itself by mistake, so only show the value if it looks like a
            // path.
            let is_path = file.exists() || file.to_string_lossy().contains(['/', '.']);
            let place =
                if is_path { format!("the token file {}", file.display()) } else { "the token file".into() };
            let text = read_text(file).map_err(|problem| invalid!("{place}: {problem}"))?;
            (place, text)
        }
        (None, Some(text)) => ("ATOMIX_TOKEN".into(), text.to_string_lossy().into_owned()),
        (None, None) => return Ok(None),
    };
    let token = AccessToken::new(&text);
    let problem = match token.expose() {
        "" => "is empty",
        secret if secret.len() > AccessToken::LONGEST || secret.contains('\n') => {
            "contains more than a token"
        }
        _ => return Ok(Some(token)),
    };
    Err(invalid!(
        "{place} {problem}: it should contain only the standard output of `atomix permit token add`"
    ))
}
