//! A data directory in memory, and the ways to damage it. Knows only the names of the files, not their formats.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;

use anyhow::Result;
use eyrie_tests::files::files;
use eyrie_tests::load::Rng;

const PAGE: usize = 4096;
const SECTOR: usize = 512;
static ZEROS: [u8; PAGE] = [0; PAGE];

/// The files that are damaged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Part {
    Database,
    Log,
    /// etcd's Raft snapshots; Eyrie's identity and peers.
    Others,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    Delete,
    Empty,
    Truncate,
    ZeroHead,
    ZeroTail,
    ZeroSector,
    ZeroPages,
    RandomPage,
    MisplacedPage,
    FlipBits,
}

/// A file without its trailing zeros, of which logs have many.
#[derive(Clone)]
pub(super) struct Content {
    pub bytes: Vec<u8>,
    len: usize,
}

/// The files of a data directory, by their path in it.
#[derive(Clone)]
pub(super) struct Image(pub BTreeMap<String, Content>);

impl Image {
    pub(super) fn read(dir: &Path) -> Result<Self> {
        let mut image = BTreeMap::new();
        for (name, mut bytes) in files(dir)?.into_iter().filter(|(name, _)| !name.ends_with(".tmp")) {
            let len = bytes.len();
            bytes.truncate(used_pages(&bytes).last().map_or(0, |page| (page + 1) * PAGE));
            bytes.shrink_to_fit();
            image.insert(name, Content { bytes, len });
        }
        Ok(Self(image))
    }

    pub(super) fn write(&self, dir: &Path) -> Result<()> {
        fs::create_dir_all(dir)?;
        for (name, content) in &self.0 {
            let path = dir.join(name);
            fs::create_dir_all(path.parent().unwrap_or(dir))?;
            let mut file = File::create(path)?;
            file.write_all(&content.bytes)?;
            file.set_len(content.len as u64)?;
        }
        Ok(())
    }

    /// The names of the files of a part, in order.
    pub(super) fn names(&self, part: Part) -> Vec<String> {
        let belongs = |name: &&String| match part {
            Part::Database => name.ends_with("snap/db") || name.ends_with(".redb"),
            Part::Log => name.ends_with(".wal"),
            Part::Others => name.ends_with(".snap") || *name == "eyrie" || *name == "peers",
        };
        self.0.keys().filter(belongs).cloned().collect()
    }

    /// Damages every file of a part.
    pub(super) fn damage(&mut self, part: Part, fault: Fault, rng: &mut Rng) {
        for name in self.names(part) {
            match self.0.get_mut(&name) {
                Some(content) if fault != Fault::Delete => content.damage(fault, rng),
                _ => drop(self.0.remove(&name)),
            }
        }
    }

    /// Applies `change` wherever a file of a part contains `text`, to the bytes from there on. Returns how often.
    pub(super) fn change_at(&mut self, part: Part, text: &[u8], change: impl Fn(&mut [u8])) -> usize {
        let names = self.names(part);
        let mut count = 0;
        for (_, content) in self.0.iter_mut().filter(|(name, _)| names.contains(name)) {
            let places: Vec<usize> =
                (0..content.bytes.len()).filter(|at| content.bytes[*at..].starts_with(text)).collect();
            count += places.len();
            places.into_iter().for_each(|at| change(&mut content.bytes[at..]));
        }
        count
    }
}

impl Content {
    fn damage(&mut self, fault: Fault, rng: &mut Rng) {
        let pages = used_pages(&self.bytes);
        if pages.is_empty() {
            return;
        }
        let mut below = |limit: usize| rng.below(limit as u64) as usize;
        let len = self.bytes.len();
        let span = |at: usize, count: usize| at.min(len)..(at + count).min(len);
        let page = pages[below(pages.len())] * PAGE;
        let sector = page + below(PAGE / SECTOR) * SECTOR;

        match fault {
            Fault::Delete | Fault::Empty => self.len = 0,
            Fault::Truncate => self.len = (page + below(PAGE)).min(len),
            Fault::ZeroHead => self.bytes[span(0, SECTOR << below(5))].fill(0),
            Fault::ZeroTail => self.bytes[(len / SECTOR).saturating_sub(1 + below(40)) * SECTOR..].fill(0),
            Fault::ZeroSector => self.bytes[span(sector, SECTOR)].fill(0),
            Fault::ZeroPages => self.bytes[span(page, PAGE * (1 + below(8)))].fill(0),
            Fault::RandomPage => self.bytes[span(page, PAGE)].fill_with(|| below(256) as u8),
            Fault::MisplacedPage => {
                let to = span(pages[below(pages.len())] * PAGE, PAGE);
                self.bytes.copy_within(span(page, to.len()), to.start);
            }
            // Pages begin with their structure, where a bit does the most harm.
            Fault::FlipBits => {
                for range in [64, 512, PAGE] {
                    let at = pages[below(pages.len())] * PAGE + below(range);
                    self.bytes[at.min(len - 1)] ^= 1 << below(8);
                }
            }
        }
        self.bytes.truncate(self.len);
    }
}

fn used_pages(bytes: &[u8]) -> Vec<usize> {
    let pages = bytes.chunks(PAGE).enumerate();
    pages.filter(|(_, page)| *page != &ZEROS[..page.len()]).map(|(number, _)| number).collect()
}
