//! Users and their rights: codes 3001 to 3010.

use crate::header::headers;

headers! {
    /// 3001 to 3004: one user.
    UserRequest {
        username "username": Option<String>,
    }

    /// 3002, with a field of RingMQ's own.
    RotatePasswordRequest {
        username "username": Option<String>,
        /// `true` keeps the previous password valid beside a new one, and `false` ends that.
        keep_old_password "keepOldPassword": Option<bool>,
    }

    /// 3005: users whose names have this in them.
    ListUsersRequest {
        filter "filter": Option<String>,
    }

    /// 3006, 3007, 3009: the rights of one subject.
    AclRequest {
        /// `User:name`.
        subject "subject": Option<String>,
    }

    /// 3008: all rights of a subject, or those to one resource.
    DeleteAclRequest {
        subject "subject": Option<String>,
        policy_type "policyType": Option<String>,
        resource "resource": Option<String>,
    }

    /// 3010: rights by parts of the subject's and the resource's name.
    ListAclsRequest {
        subject_filter "subjectFilter": Option<String>,
        resource_filter "resourceFilter": Option<String>,
    }
}
