//! The overlay: the connections that members keep, and how they learn of each other.
//!
//! Every node knows all members, but stays connected to a few: its [`view`]. It dials any other one
//! when work needs it, and closes that connection afterwards. News of members spread as signed
//! [`cards`] by gossip. Gossip loses messages, so neighbours also compare their [`roster`]s, and send
//! each other the [`differences`].

pub mod cards;
pub mod differences;
pub mod reconnect;
pub mod roster;
pub mod view;
