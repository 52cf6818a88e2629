//! Names of client versions.

use protocol::version::Version;

/// Returns the name of a version, such as `V5_5_0`.
pub(super) fn version_name(ordinal: i32) -> String {
    Version(ordinal).name()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_have_the_names_of_apaches_list() {
        let names = [
            (317, "V4_5_2"),
            (Version::V4_9_3.0, "V4_9_3"),
            (Version::V5_0_0.0, "V5_0_0"),
            (512, "V5_5_0_SNAPSHOT"),
        ];
        for (ordinal, name) in names {
            assert_eq!(version_name(ordinal), name);
        }
        assert_eq!(version_name(Version::CURRENT.0), Version::CURRENT_NAME);
        assert_eq!(version_name(i32::MAX), format!("version {}", i32::MAX));
    }
}
