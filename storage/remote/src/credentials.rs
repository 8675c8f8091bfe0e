//! The credentials of a bucket. `object_store` asks the machine's metadata service whenever it has no complete credentials.
//! So only a complete set from the named source is passed to it, and anything less is an error.

use super::OpenError;
use chronik_base::text;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Where credentials come from.
pub enum Credentials {
    /// Lines of NAME=value, or the JSON key of a Google service account.
    File(PathBuf),
    /// The variables of the process.
    Environment(BTreeMap<String, String>),
    /// The metadata service of the machine.
    Instance,
}

/// One way to authenticate: the variables that it requires, and optional ones. `object_store` knows their names in lower case.
pub(crate) type Method = (&'static [&'static str], &'static [&'static str]);

pub(crate) const AWS: &[Method] = &[
    (&["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"], &["AWS_SESSION_TOKEN"]),
    (&["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"], &["AWS_ROLE_SESSION_NAME", "AWS_ENDPOINT_URL_STS"]),
    (&["AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"], &[]),
    (&["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"], &[]),
];
const GOOGLE_KEY: &str = "GOOGLE_SERVICE_ACCOUNT_KEY";
pub(crate) const GOOGLE: &[Method] = &[(&[GOOGLE_KEY], &[]), (&["GOOGLE_APPLICATION_CREDENTIALS"], &[])];
pub(crate) const AZURE: &[Method] = &[
    (&["AZURE_STORAGE_ACCOUNT_KEY"], &[]),
    (&["AZURE_STORAGE_SAS_TOKEN"], &[]),
    (&["AZURE_CLIENT_ID", "AZURE_TENANT_ID", "AZURE_FEDERATED_TOKEN_FILE"], &["AZURE_AUTHORITY_HOST"]),
    (&["AZURE_CLIENT_ID", "AZURE_TENANT_ID", "AZURE_CLIENT_SECRET"], &["AZURE_AUTHORITY_HOST"]),
];

impl Credentials {
    /// The key of the configuration that names the source.
    pub(crate) fn key(&self) -> &'static str {
        if matches!(self, Self::File(_)) { "remote.credentials_file" } else { "remote.credentials" }
    }

    /// The settings of the first method for which the source has all variables.
    pub(crate) fn settings(&self, methods: &[Method]) -> Result<Vec<(String, String)>, OpenError> {
        let (variables, source) = match self {
            Self::Instance => return Ok(Vec::new()),
            Self::Environment(variables) => (variables.clone(), "the environment".to_owned()),
            Self::File(path) => {
                let unusable = |why: String| OpenError::new(self.key(), format!("{}: {why}", path.display()));
                let bytes =
                    std::fs::File::open(path).and_then(text::read_file).map_err(|why| unusable(why.to_string()))?;
                let text = text::decode(&bytes).and_then(|file| file.with_comments(&['#', ';']));
                (parse(&text.map_err(|why| unusable(why.to_string()))?).map_err(unusable)?, path.display().to_string())
            }
        };
        let setting =
            |name: &&str| Some((name.to_lowercase(), variables.get(*name).filter(|it| !it.is_empty())?.clone()));
        match methods.iter().find(|(required, _)| required.iter().all(|name| setting(name).is_some())) {
            Some((required, optional)) => Ok(required.iter().chain(*optional).filter_map(setting).collect()),
            None => {
                let sets: Vec<_> = methods.iter().map(|(required, _)| required.join(" and ")).collect();
                Err(OpenError::new(self.key(), format!("{source} has no credentials. Set {}", sets.join(", or "))))
            }
        }
    }
}

/// Also reads shell scripts and files of AWS's tools with one profile. Errors contain no values.
fn parse(text: &str) -> Result<BTreeMap<String, String>, String> {
    if text.trim_start().starts_with('{') {
        return Ok([(GOOGLE_KEY.to_owned(), text.to_owned())].into());
    }
    let mut variables = BTreeMap::new();
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        if line.is_empty() || line.starts_with(['#', ';', '[']) {
            continue;
        }
        let assignment = line.trim_start_matches("export ").split_once('=');
        let (name, value) = assignment.ok_or_else(|| format!("line {number} is not NAME=value"))?;
        if variables.insert(name.trim().to_uppercase(), value.trim().trim_matches(['"', '\'']).to_owned()).is_some() {
            return Err(format!("line {number} sets a variable again. Use a file with one profile"));
        }
    }
    Ok(variables)
}
