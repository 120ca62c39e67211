//! The conventions of ZooKeeper's container images: translates their variables and directories into a [`Plan`] for the
//! server.
//!
//! `detect` chooses the [`Layout`], and `official`, `bitnami` and `confluent` translate the variables of one image
//! each.
//!
//! **Invariants**: no I/O except through [`Container`]. Each variable of these images that is set has an effect, or is
//! named in a warning. No message has the value of a password.
//!
//! **Not here**: writing the files and running the commands ([`super`]), checking the values ([`crate::config`]).

pub(crate) mod bitnami;
mod confluent;
mod detect;
mod official;
pub(crate) mod plan;
#[cfg(test)]
mod tests;
mod variables;

use crate::config::{Environment, IMAGE_VARIABLE};
use crate::container::volumes::Container;
use base64::Engine as _;
use plan::{Layout, Plan, Source};
use sha1::{Digest, Sha1};
use variables::Variables;

/// The variable with the password of the superuser, and the key that it sets.
pub(crate) const SUPER_PASSWORD: &str = "CORRAL_SUPER_PASSWORD";
pub(crate) const SUPER_DIGEST: &str = "DigestAuthenticationProvider.superDigest";

/// Translates the variables. `implied` is the layout that the command belongs to, if it belongs to only one. An error
/// names the variable.
pub(crate) fn translate(
    environment: &Environment,
    container: &dyn Container,
    implied: Option<Layout>,
) -> Result<Plan, String> {
    let layout = choose_layout(environment, container, implied)?;
    let mut variables = Variables::new(environment, container, layout);
    let mut plan = match layout {
        Layout::Official => official::plan(&mut variables, container)?,
        Layout::Bitnami => bitnami::plan(&mut variables, container)?,
        Layout::Confluent => confluent::plan(&mut variables, container)?,
    };

    if let Some(password) = variables.get(SUPER_PASSWORD)? {
        let hash = base64::engine::general_purpose::STANDARD.encode(Sha1::digest(format!("super:{password}")));
        plan.overrides.push(format!("{SUPER_DIGEST}=super:{hash}"));
    }

    let others = [official::DATA, bitnami::DATA, confluent::DATA];
    if !container.has_data(&plan.data_dir)
        && let Some(other) = others.into_iter().find(|dir| container.has_data(dir))
    {
        variables.warn(format!("{other} contains data, but the {} layout does not use it", layout.name()));
    }

    let reason = match &plan.source {
        Source::File(path) => format!("with {} and the {} layout", path.display(), layout.name()),
        Source::Generated(_) | Source::Overrides => format!("with the {} layout", layout.name()),
    };
    plan.warnings = variables.into_warnings(&reason);
    Ok(plan)
}

fn choose_layout(
    environment: &Environment,
    container: &dyn Container,
    implied: Option<Layout>,
) -> Result<Layout, String> {
    if let Some(name) = environment.get(IMAGE_VARIABLE)
        && !name.is_empty()
    {
        let invalid = || format!("{IMAGE_VARIABLE}: {name:?} is invalid; allowed: official, bitnami, confluent");
        return Layout::ALL.into_iter().find(|layout| layout.name() == name).ok_or_else(invalid);
    }

    match implied {
        Some(layout) => Ok(layout),
        None => detect::layout(environment, container),
    }
}

/// Names the variables of ZooKeeper's images that are set although the command line has the whole configuration.
pub(crate) fn ignored_variables(environment: &Environment, container: &dyn Container) -> Vec<String> {
    Variables::new(environment, container, Layout::Official).into_warnings("with the configuration on the command line")
}

/// Moves the Java flags that Kafka's start script passes into the variable that the configuration reads.
pub(crate) fn with_kafka_flags(mut environment: Environment) -> Environment {
    let flags: Vec<String> = confluent::JAVA_FLAGS.iter().filter_map(|name| environment.remove(*name)).collect();
    environment.insert("SERVER_JVMFLAGS".into(), flags.join(" "));
    environment
}

/// Removes the variables that still have the values of the Dockerfile, which exports them for start scripts.
pub(crate) fn without_image_defaults(mut environment: Environment) -> Environment {
    let dockerfile = include_str!("../../../packaging/Dockerfile");
    let exported = dockerfile.lines().filter_map(|line| line.strip_prefix("ENV ")).flat_map(str::split_whitespace);
    environment.retain(|name, value| !exported.clone().any(|pair| pair.split_once('=') == Some((name, value))));
    environment
}

/// The value of one of Corral's own switches, which are off by default.
pub(crate) fn is_on(environment: &Environment, name: &str) -> Result<bool, String> {
    let Some(value) = environment.get(name).filter(|value| !value.is_empty()) else { return Ok(false) };
    variables::parse_bool(value).ok_or_else(|| format!("{name}: {value:?} is invalid; allowed: true or false"))
}
