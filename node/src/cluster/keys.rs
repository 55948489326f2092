//! The gossip keys under which a node tells the others about itself.

/// The gossip key for the time when a node started, in milliseconds since the epoch.
pub(crate) const STARTED: &str = "node/started";

pub(crate) const VERSION: &str = "node/version";

/// The gossip key for the feature level that a node knows, and since when.
pub(crate) const LEVEL: &str = "node/level";

/// The gossip key for how far a node has applied the log.
pub(crate) const APPLIED: &str = "node/applied";

/// The gossip key for the reason why a node has stopped taking part in the consensus.
pub(crate) const HALTED: &str = "node/halted";

/// The gossip key for how many bytes of images a node can still store.
pub(crate) const IMAGE_ROOM: &str = "node/image-room";

/// The gossip key that is `true` while a node cannot reach its libvirt, and otherwise absent.
pub(crate) const LIBVIRT_DOWN: &str = "node/libvirt-down";

/// With a VM's id: its guest is cut off the network, because its lease has run out.
pub(crate) const SILENCED: &str = "silenced/";

/// With a VM's id: an [`Outlook`](waifud_control::ports::Outlook), as JSON.
pub(crate) const FAILOVER: &str = "failover/";
