//! Says what an operator can do about snapshots that cannot be read. Only damaged ones are beyond help.

use kagero_trust::sealed_object::OpenError;

use super::SnapshotError;

/// How every encrypted object begins.
const SEALED_START: &[u8] = b"kagero sealed ";
const NO_SECRET: &str = "it is encrypted, and this node has no secret";

/// Why `bytes` cannot be used, given the error of decoding them.
pub(super) fn problem(bytes: &[u8], error: &SnapshotError) -> String {
    if bytes.starts_with(SEALED_START) {
        return NO_SECRET.to_owned();
    }
    error.to_string()
}

/// The remedy if all snapshots have one of these problems.
pub(super) fn for_problems(problems: &[String]) -> &'static str {
    let has = |text: &str| problems.iter().any(|problem| problem.contains(text));
    // The released error holds only texts. They are compared with what each problem prints, but for a fingerprint.
    let other_secret = OpenError::Secret("\0".to_owned()).to_string();
    if other_secret.split('\0').all(has) {
        "give --secret the secret that the cluster had then; an earlier secret may stand on a further line of its file"
    } else if has(NO_SECRET) {
        "start this node with the cluster's --secret"
    } else if has(&OpenError::NotEncrypted.to_string()) {
        "if your cluster wrote them, before it had a secret or with an earlier version, start once with --open-snapshots"
    } else {
        "they are damaged: put an intact copy back. Or move the folders generations, snapshots and rosters elsewhere \
         to start empty, and bring the objects back from the folder backups with `kagero backup restore`"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_problem_gets_its_remedy() {
        for (error, remedy) in [
            (OpenError::Secret("46bf3fb7".to_owned()), "give --secret"),
            (OpenError::NotEncrypted, "--open-snapshots"),
            (OpenError::Changed, "damaged"),
        ] {
            assert!(for_problems(&[format!("a: {error}")]).contains(remedy));
        }
    }
}
