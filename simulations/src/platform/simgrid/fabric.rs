//! Topologies of clusters, and the routes that SimGrid 3.32 takes in them.
//!
//! Routes are computed from the numbers of the hosts, so that a cluster needs no table of routes.

use std::ops::RangeInclusive;

/// Hosts of a `<cluster>` or a `<cabinet>`, and the links between them.
#[derive(Debug)]
pub(super) struct Cluster {
    /// `None` if each host has one link to the middle of the cluster.
    pub(super) fabric: Option<Fabric>,
    /// First link upwards, and downwards.
    pub(super) links: [u32; 2],
    /// Link that limits all traffic of the first node. Those of the other nodes follow it.
    pub(super) limiters: Option<u32>,
    pub(super) backbone: Option<u32>,
    /// True if the hosts reach each other through the backbone of the zone around them.
    pub(super) is_cabinet: bool,
    /// Texts before and after the number in the names of the hosts.
    pub(super) affixes: [String; 2],
    pub(super) radical: Vec<RangeInclusive<u32>>,
    pub(super) hosts: u32,
}

impl Cluster {
    /// Returns the position of the host that has this name in SimGrid.
    pub(super) fn rank_of(&self, name: &str) -> Option<u32> {
        let [prefix, suffix] = &self.affixes;
        let number: u32 = name.strip_circumfix(prefix, suffix)?.parse().ok()?;
        let at = self.radical.iter().position(|range| range.contains(&number))?;
        let before: u32 = self.radical[..at].iter().map(|it| it.end() - it.start() + 1).sum();
        Some(before + (number - self.radical[at].start())).filter(|&rank| rank < self.hosts)
    }

    /// Visits the links between two hosts, and returns false if there is no route. `None` is the
    /// router, which only a flat cluster has.
    pub(super) fn route(&self, ends: [Option<u32>; 2], cross: &mut dyn FnMut(u32)) -> bool {
        let Some(fabric) = &self.fabric else {
            let own = |way: usize| {
                let firsts = [self.links[way]].into_iter().chain(self.limiters);
                firsts.filter_map(move |first| Some(first + ends[way]?))
            };
            own(0).chain(self.backbone).chain(own(1)).for_each(cross);
            return true;
        };
        let [Some(from), Some(to)] = ends else { return false };
        fabric.route(from, to, &mut |hop| match (hop, self.limiters) {
            (Hop::Link(link, is_up), _) => cross(self.links[usize::from(!is_up)] + link),
            (Hop::Node(node), Some(first)) => cross(first + node),
            (Hop::Node(_), None) => {}
        })
    }
}

/// Way in which the hosts of a cluster are cabled.
#[derive(Debug)]
pub(super) enum Fabric {
    /// Number of hosts along each dimension. The first one varies fastest.
    Torus(Vec<u32>),
    /// Levels of switches, from the hosts upwards.
    FatTree {
        levels: Vec<Level>,
        /// Number of hosts in the earlier fat trees of the file. SimGrid counts on from them when it
        /// spreads routes over switches.
        earlier: u32,
    },
    Dragonfly(Dragonfly),
}

/// Connections of a level of switches with the level below.
#[derive(Clone, Copy, Debug)]
pub(super) struct Level {
    /// Nodes below each switch.
    children: u32,
    /// Switches above each node.
    parents: u32,
    /// Cables between a node and one of its switches.
    cables: u32,
}

/// Groups of chassis with one router on each blade. Each pair has the number of such parts, and the
/// number of cables between two of them.
#[derive(Debug)]
pub(super) struct Dragonfly {
    groups: (u32, u32),
    chassis: (u32, u32),
    blades: (u32, u32),
    /// Hosts on each blade.
    hosts: u32,
}

/// Part of a route inside a cluster.
#[derive(Clone, Copy, Debug)]
enum Hop {
    /// Link, numbered over all of [`Fabric::bundles`], and whether it is crossed upwards.
    Link(u32, bool),
    /// Host or switch, numbered up to [`Fabric::nodes`].
    Node(u32),
}

/// Maximum number of dimensions or levels. More than 20 of size 2 exceed the limit on hosts.
const DEPTH_MAX: usize = 32;

/// Parses `topo_parameters`: lists of numbers above 0, with `;` between the lists.
fn lists(text: &str) -> Option<Vec<Vec<u32>>> {
    let list = |list: &str| {
        let numbers = list.split(',').take(DEPTH_MAX + 1);
        let numbers = numbers.map(|word| word.trim().parse().ok().filter(|&number| number > 0));
        numbers.collect::<Option<Vec<u32>>>().filter(|list| list.len() <= DEPTH_MAX)
    };
    text.split(';').take(5).map(list).collect()
}

/// Multiplies numbers of a file. A saturated product exceeds every limit.
fn product(numbers: impl IntoIterator<Item = u32>) -> u64 {
    numbers.into_iter().fold(1, |product, number| product.saturating_mul(u64::from(number)))
}

impl Fabric {
    /// Parses parameters such as `3,2,2`.
    pub(super) fn torus(text: &str) -> Option<Self> {
        let [sizes] = <[Vec<u32>; 1]>::try_from(lists(text)?).ok()?;
        Some(Self::Torus(sizes))
    }

    /// Parses parameters such as `2;4,4;1,2;1,2`.
    pub(super) fn fat_tree(text: &str, earlier: u32) -> Option<Self> {
        let [depth, children, parents, cables] = <[Vec<u32>; 4]>::try_from(lists(text)?).ok()?;
        if [&children, &parents, &cables].iter().any(|list| depth != [list.len() as u32]) {
            return None;
        }
        let level = |at| Level { children: children[at], parents: parents[at], cables: cables[at] };
        Some(Self::FatTree { levels: (0..children.len()).map(level).collect(), earlier })
    }

    /// Parses parameters such as `3,4;4,3;5,1;2`.
    pub(super) fn dragonfly(text: &str) -> Option<Self> {
        let [groups, chassis, blades, hosts] = <[Vec<u32>; 4]>::try_from(lists(text)?).ok()?;
        let pair = |list: Vec<u32>| <[u32; 2]>::try_from(list).ok().map(<(u32, u32)>::from);
        let [hosts] = <[u32; 1]>::try_from(hosts).ok()?;
        let (groups, chassis, blades) = (pair(groups)?, pair(chassis)?, pair(blades)?);
        Some(Self::Dragonfly(Dragonfly { groups, chassis, blades, hosts }))
    }

    /// Returns the number of hosts.
    pub(super) fn hosts(&self) -> u64 {
        match self {
            Self::Torus(sizes) => product(sizes.iter().copied()),
            Self::FatTree { levels, .. } => width(levels, 0),
            Self::Dragonfly(it) => product([it.groups.0, it.chassis.0, it.blades.0, it.hosts]),
        }
    }

    /// Returns the number of hosts and switches.
    pub(super) fn nodes(&self) -> u64 {
        match self {
            Self::Torus(_) => self.hosts(),
            Self::FatTree { levels, .. } => {
                (0..=levels.len()).map(|at| width(levels, at)).fold(0, u64::saturating_add)
            }
            Self::Dragonfly(it) => self.hosts().saturating_add(self.hosts() / u64::from(it.hosts)),
        }
    }

    /// Returns the kinds of links: their number, and the number of cables that each one bundles.
    pub(super) fn bundles(&self) -> Vec<(u64, u32)> {
        match self {
            Self::Torus(sizes) => vec![(self.hosts().saturating_mul(sizes.len() as u64), 1)],
            Self::FatTree { levels, .. } => {
                (0..levels.len()).map(|at| (links_above(levels, at), 1)).collect()
            }
            Self::Dragonfly(it) => {
                let routers = [it.groups.0, it.chassis.0, it.blades.0];
                vec![
                    (self.hosts(), 1),
                    (product(routers.into_iter().chain([it.blades.0])), it.blades.1),
                    (product(routers.into_iter().chain([it.chassis.0])), it.chassis.1),
                    (product([it.groups.0; 2]), it.groups.1),
                ]
            }
        }
    }

    /// Visits the route between two different hosts, and returns false if there is none. The numbers
    /// of links and of nodes must fit into 32 bits.
    fn route(&self, from: u32, to: u32, visit: &mut dyn FnMut(Hop)) -> bool {
        visit(Hop::Node(from));
        match self {
            Self::Torus(sizes) => around_torus(sizes, from, to, visit),
            Self::FatTree { levels, earlier } => over_tree(levels, *earlier, from, to, visit),
            Self::Dragonfly(dragonfly) => return dragonfly.route(from, to, visit),
        }
        true
    }
}

/// Follows one dimension after the other. Each host owns the link to its successor in each dimension.
fn around_torus(sizes: &[u32], from: u32, to: u32, visit: &mut dyn FnMut(Hop)) {
    let (mut host, mut stride) = (from, 1);
    for (dimension, &size) in (0..).zip(sizes) {
        let (mut at, goal, half) = (from / stride % size, to / stride % size, size / 2);
        // From the middle of a ring of even size, SimGrid reaches position 0 backwards.
        let is_forward =
            (goal > at && goal <= at + half) || (at > half && goal <= (at + half) % size);
        while at != goal {
            let step = (at + if is_forward { 1 } else { size - 1 }) % size;
            let next = host - at * stride + step * stride;
            let owner = if is_forward { host } else { next };
            visit(Hop::Link(owner * sizes.len() as u32 + dimension, is_forward));
            visit(Hop::Node(next));
            (host, at) = (next, step);
        }
        stride *= size;
    }
}

/// Returns the number of nodes at a height of a fat tree. The hosts have height 0.
fn width(levels: &[Level], height: usize) -> u64 {
    let (below, above) = levels.split_at(height);
    product(below.iter().map(|it| it.parents).chain(above.iter().map(|it| it.children)))
}

/// Returns the number of links between the nodes at a height and their switches.
fn links_above(levels: &[Level], height: usize) -> u64 {
    width(levels, height).saturating_mul(product([levels[height].parents, levels[height].cables]))
}

/// Climbs to a switch above both hosts, and descends. The destination selects the switches on the way
/// up (D-mod-k, Zahavi 2010), and the source selects among parallel cables on the way down.
fn over_tree(levels: &[Level], earlier: u32, from: u32, to: u32, visit: &mut dyn FnMut(Hop)) {
    let below = |height: usize, of: fn(&Level) -> u32| product(levels[..height].iter().map(of));
    // A node is given by its height, a host below it, and its number among all nodes above that host.
    let subtree = |height, host: u32| host / below(height, |it| it.children) as u32;
    let copies = |height| below(height, |it| it.parents) as u32;
    let place = |height, host, copy| subtree(height, host) * copies(height) + copy;
    let node = |height, host, copy| {
        let first: u64 = (0..height).map(|at| width(levels, at)).sum();
        Hop::Node(first as u32 + place(height, host, copy))
    };
    let link = |height, host, copy, parent: u32, cable: u32| {
        let first: u64 = (0..height).map(|at| links_above(levels, at)).sum();
        let Level { parents, cables, .. } = levels[height];
        first as u32 + (place(height, host, copy) * parents + parent) * cables + cable
    };
    let (mut height, mut copy, mut choice) = (0, 0, earlier + to);
    while subtree(height, from) != subtree(height, to) {
        let Level { parents, cables, .. } = levels[height];
        let (parent, cable) = (choice % parents, choice / parents % cables);
        visit(Hop::Link(link(height, from, copy, parent, cable), true));
        choice /= parents;
        copy += parent * copies(height);
        height += 1;
        visit(node(height, from, copy));
    }
    let mut last_port = None;
    for height in (0..height).rev() {
        let Level { children, cables, .. } = levels[height];
        let child = subtree(height, to) % children;
        // SimGrid goes on searching behind the port that it took at the switch above.
        let later = last_port.map(|port: u32| (port + 1).saturating_sub(child).div_ceil(children));
        let cable = later.filter(|&cable| cable < cables).unwrap_or((earlier + from) % cables);
        last_port = Some(cable * children + child);
        let parent = copy / copies(height);
        copy %= copies(height);
        visit(Hop::Link(link(height, to, copy, parent, cable), false));
        visit(node(height, to, copy));
    }
}

impl Dragonfly {
    /// Visits the minimal route. Router n of each group has the link to group n.
    fn route(&self, from: u32, to: u32, visit: &mut dyn FnMut(Hop)) -> bool {
        let (groups, chassis, blades) = (self.groups.0, self.chassis.0, self.blades.0);
        let (per_group, routers) = (chassis * blades, groups * chassis * blades);
        let hosts = routers * self.hosts;
        let (group_of, blade_of) = (|router| router / per_group, |router| router % blades);
        let chassis_of = |router| router / blades % chassis;
        // A link belongs to the end with the lower number, and leads upwards from there.
        let in_chassis = |router: u32, blade: u32| {
            let other = router - blade_of(router) + blade;
            let link = router.min(other) * blades + blade_of(router.max(other));
            Hop::Link(hosts + link, router < other)
        };
        let in_group = |router: u32, to_chassis: u32| {
            let other = router - chassis_of(router) * blades + to_chassis * blades;
            let link = router.min(other) * chassis + chassis_of(router.max(other));
            Hop::Link(hosts + routers * blades + link, router < other)
        };
        visit(Hop::Link(from, true));
        let mut leave = |router: u32, link: Hop| {
            visit(Hop::Node(hosts + router));
            visit(link);
        };
        let (mut at, goal) = (from / self.hosts, to / self.hosts);
        let (source, target) = (group_of(at), group_of(goal));
        if source != target {
            if target >= blades || source >= per_group {
                return false;
            }
            if blade_of(at) != target {
                leave(at, in_chassis(at, target));
                at = at - blade_of(at) + target;
            }
            if chassis_of(at) != 0 {
                leave(at, in_group(at, 0));
                at = source * per_group + target;
            }
            let link = source.min(target) * groups + source.max(target);
            leave(at, Hop::Link(hosts + routers * (blades + chassis) + link, source < target));
            at = target * per_group + source;
        }
        if blade_of(at) != blade_of(goal) {
            leave(at, in_chassis(at, blade_of(goal)));
            // SimGrid continues in the first chassis, wherever this link ends.
            at = target * per_group + blade_of(goal);
        }
        if chassis_of(at) != chassis_of(goal) {
            leave(at, in_group(at, chassis_of(goal)));
        }
        leave(goal, Hop::Link(to, false));
        visit(Hop::Node(to));
        true
    }
}
