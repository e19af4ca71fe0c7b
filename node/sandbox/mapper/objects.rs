//! Programs and libraries that the loader has mapped (elf(5), link.h).

use super::sys::text_at;

const DT_NEEDED: usize = 1;
const DT_STRTAB: usize = 5;
const DT_SYMTAB: usize = 6;
pub(super) const DT_RPATH: usize = 15;
pub(super) const DT_RUNPATH: usize = 29;
const DT_GNU_HASH: usize = 0x6fff_fef5;

/// The public part of `struct link_map`. Only the loader creates them, so that their addresses are valid.
#[repr(C)]
pub(super) struct Object {
    base: usize,
    pub(super) name: usize,
    dynamic: *const [usize; 2],
    next: Option<&'static Object>,
    previous: Option<&'static Object>,
}

/// `Elf64_Sym`.
#[repr(C)]
struct Symbol {
    name: u32,
    _kind: u32,
    value: usize,
    size: usize,
}

impl Object {
    /// Returns its path, which is empty for the program.
    pub(super) fn path(&self) -> &[u8] {
        // SAFETY: each object has a name.
        unsafe { text_at(self.name) }
    }

    fn values(&self, tag: usize) -> impl Iterator<Item = usize> {
        // SAFETY: the dynamic section ends with the tag 0.
        let entries = (0..).map(|at| unsafe { *self.dynamic.add(at) });
        entries.take_while(|[it, _]| *it != 0).filter(move |[it, _]| *it == tag).map(|[_, it]| it)
    }

    fn table<T>(&self, tag: usize) -> Option<*const T> {
        // The loader relocates the entries only if their section is writable.
        let address =
            self.values(tag).next().map(|it| if it < self.base { it + self.base } else { it });
        address.map(core::ptr::with_exposed_provenance)
    }

    fn text(&self, offset: usize) -> Option<&[u8]> {
        // SAFETY: the offsets in an object are those of texts in its table.
        self.table::<u8>(DT_STRTAB).map(|it| unsafe { text_at(it.expose_provenance() + offset) })
    }

    /// Returns the text of an entry of its dynamic section.
    pub(super) fn entry(&self, tag: usize) -> Option<&[u8]> {
        self.text(self.values(tag).next()?)
    }

    /// Returns the object for which it was loaded: the first that needs it, or else the program.
    pub(super) fn parent(&'static self) -> Option<&'static Self> {
        let name = self.path().rsplit(|it| *it == b'/').next();
        let earlier = || core::iter::successors(self.previous, |it| it.previous);
        let needs_it = |it: &&Self| it.values(DT_NEEDED).any(|offset| it.text(offset) == name);
        earlier().filter(needs_it).last().or_else(|| earlier().last())
    }

    /// Returns the address and the size of each version of a function that it exports.
    pub(super) fn functions(&self, name: &str) -> impl Iterator<Item = (usize, usize)> {
        let hash =
            name.bytes().fold(5381_u32, |sum, it| sum.wrapping_mul(33).wrapping_add(it.into()));
        let tables = self.table::<u32>(DT_GNU_HASH).zip(self.table::<Symbol>(DT_SYMTAB));
        // SAFETY: the table has a header, a filter, buckets and chains. The last entry of a chain is odd.
        tables.into_iter().flat_map(move |(table, symbols)| unsafe {
            let [buckets, first, filter] = [0, 1, 2].map(|at| *table.add(at) as usize);
            let starts = table.add(4 + 2 * filter);
            let start = Some(*starts.add(hash as usize % buckets) as usize).filter(|it| *it != 0);
            let next =
                move |at: &usize| (*starts.add(buckets + at - first) & 1 == 0).then_some(at + 1);
            let chain = core::iter::successors(start, next).map(move |at| &*symbols.add(at));
            let named =
                chain.filter(move |it| self.text(it.name as usize) == Some(name.as_bytes()));
            named.map(|it| (self.base + it.value, it.size))
        })
    }
}
