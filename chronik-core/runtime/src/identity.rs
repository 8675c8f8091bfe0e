//! The identity of a connection's client. It is determined once per authentication, and all requests share it.

use chronik_core::security::Principal;
use std::fmt;
use std::sync::Arc;

/// How a client has proved its identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthenticationMethod {
    /// It has not.
    None,
    /// By a certificate.
    Certificate,
    /// By the token of the admin endpoint.
    Token,
    /// With a password that it has sent.
    Plain,
    /// With a password that it has proved to know.
    Scram,
    /// With a token of an OAuth provider.
    OAuthBearer,
    /// With a delegation token of this cluster. The principal is the token's owner.
    DelegationToken,
    /// The request is from a node of this cluster itself.
    Node,
    /// With a Kerberos ticket.
    Gssapi,
    /// With the signature of a webhook.
    Signature,
}

impl AuthenticationMethod {
    const ALL: [Self; 10] = [
        Self::None,
        Self::Certificate,
        Self::Token,
        Self::Plain,
        Self::Scram,
        Self::OAuthBearer,
        Self::DelegationToken,
        Self::Node,
        Self::Gssapi,
        Self::Signature,
    ];

    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Certificate => "certificate",
            Self::Token => "token",
            Self::Plain => "plain",
            Self::Scram => "scram",
            Self::OAuthBearer => "oauthbearer",
            Self::DelegationToken => "delegation-token",
            Self::Node => "node",
            Self::Gssapi => "gssapi",
            Self::Signature => "signature",
        }
    }

    pub fn of_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|method| method.name() == name)
    }
}

impl fmt::Display for AuthenticationMethod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The client of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub principal: Principal,
    pub method: AuthenticationMethod,
}

impl Identity {
    pub fn anonymous() -> Self {
        Self { principal: Principal::anonymous(), method: AuthenticationMethod::None }
    }

    /// The identity of the cluster's nodes.
    pub fn node() -> Self {
        let principal = Principal { kind: Arc::from("Node"), name: Arc::from("cluster") };
        Self { principal, method: AuthenticationMethod::Node }
    }
}
