//! Who issued a command, and what they may do. This is looked up again for every command, so a revoked token or a
//! removed node is refused from the next command on.

use super::{super::view::View, RuleError};
use waifud_model::{
    command::{Actor, Command},
    event::Authority,
    ids::NodeId,
    limits::TokenLimits,
    reject::Reject,
    scope::Scope,
    time::Timestamp,
    token::Role,
    vm::Desired,
};

/// The permissions of a command's actor at this point of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::state) enum Permissions {
    /// A person or their program, the VMs that they may access, and the limits of their token.
    Person(Authority, Scope, Option<Box<TokenLimits>>),
    Node(NodeId),
}

impl Permissions {
    pub(in crate::state) fn of(view: View<'_>, actor: &Actor, now: Timestamp) -> Result<Self, RuleError> {
        let permissions = match actor {
            // Users of a member's local socket are root or in its group. A removed node is not trusted.
            Actor::Local { node, .. } => view.has_node(*node)?.then(Self::local),
            Actor::Node(node) => view.has_node(*node)?.then_some(Self::Node(*node)),
            Actor::Token(id) => {
                let token = view.api_token(*id)?.filter(|token| !token.has_expired(now));
                token.map(|token| Self::Person(Authority::from(&token), token.scope, token.limits.map(Box::new)))
            }
        };
        permissions.ok_or_else(|| Reject::UnknownActor.into())
    }

    /// The permissions of the actor that creates the cluster, which must come from its first node.
    pub(in crate::state) fn founder(actor: &Actor, first: NodeId) -> Result<Self, Reject> {
        match actor {
            Actor::Local { node, .. } if *node == first => Ok(Self::local()),
            Actor::Node(node) if *node == first => Ok(Self::Node(first)),
            _ => Err(Reject::UnknownActor),
        }
    }

    fn local() -> Self {
        Self::Person(Authority { role: Role::Admin, token: None, person: None }, Scope::default(), None)
    }

    pub(in crate::state) fn authority(&self) -> Option<&Authority> {
        match self {
            Self::Person(authority, ..) => Some(authority),
            Self::Node(_) => None,
        }
    }

    /// The VMs that a person may access, unless it is all of them.
    pub(in crate::state) fn scope(&self) -> Option<&Scope> {
        match self {
            Self::Person(_, scope, _) if !scope.is_whole() => Some(scope),
            Self::Person(..) | Self::Node(_) => None,
        }
    }

    pub(in crate::state) fn limits(&self) -> Option<&TokenLimits> {
        match self {
            Self::Person(.., limits) => limits.as_deref(),
            Self::Node(_) => None,
        }
    }

    /// For commands of people.
    pub(in crate::state) fn at_least(&self, needed: Role) -> Result<(), Reject> {
        match self {
            Self::Person(person, ..) if person.role >= needed => Ok(()),
            _ => Err(Reject::NotAllowed { needed }),
        }
    }

    /// The permissions with which a command is applied. The role `user` has those of an operator for the commands listed here, and
    /// is too low for all others.
    pub(in crate::state) fn for_command(mut self, command: &Command) -> Self {
        let is_for_users = matches!(
            command,
            Command::SetPower { desired: Desired::Running | Desired::Stopped, .. }
                | Command::RebootVm { from_cd: false, .. }
                | Command::OpenConsole { .. }
                | Command::Session(_)
        );
        if let Self::Person(Authority { role: role @ Role::User, .. }, ..) = &mut self
            && is_for_users
        {
            *role = Role::Operator;
        }
        self
    }

    /// For commands that people may issue for any object, and nodes for their own.
    pub(in crate::state) fn at_least_or_owner(&self, needed: Role, owner: NodeId) -> Result<(), Reject> {
        match self {
            Self::Node(_) => self.owner(owner),
            Self::Person(..) => self.at_least(needed),
        }
    }

    /// For commands of admins, which any node may also issue for an admin.
    pub(in crate::state) fn admin_or_node(&self) -> Result<(), Reject> {
        match self {
            Self::Node(_) => Ok(()),
            Self::Person(..) => self.at_least(Role::Admin),
        }
    }

    /// For commands that operators may issue for any VM, and nodes for their own; returns the node. The
    /// command's rule checks that the VM is its own.
    pub(in crate::state) fn operator_or_node(&self) -> Result<Option<NodeId>, Reject> {
        match self {
            Self::Node(node) => Ok(Some(*node)),
            Self::Person(..) => self.at_least(Role::Operator).map(|()| None),
        }
    }

    /// For commands that only nodes issue; returns the node.
    pub(in crate::state) fn node(&self) -> Result<NodeId, Reject> {
        match self {
            Self::Node(node) => Ok(*node),
            Self::Person(..) => Err(Reject::NodesOnly),
        }
    }

    /// For commands that only the owner issues.
    pub(in crate::state) fn owner(&self, owner: NodeId) -> Result<(), Reject> {
        let node = self.node()?;
        if node == owner { Ok(()) } else { Err(Reject::NotYours(node)) }
    }
}
