//! Hand-built manifests for the simulated Milvus, which needs any number of different ones. They are written as by the
//! first releases of milvus-storage: Avro without a container, format 5. `segment` has recorded ones.

/// The files of a manifest, by their names in the segment's directories.
#[derive(Default)]
pub(crate) struct Manifest<'a> {
    /// Files below `_data/`.
    pub(crate) rows: &'a [String],
    /// Whether `_stats/bloom_filter.100/1` exists.
    pub(crate) has_filter: bool,
    /// Files below `../lobs/`.
    pub(crate) texts: &'a [String],
}

#[derive(Default)]
pub(crate) struct Avro(pub(crate) Vec<u8>);

impl Avro {
    pub(crate) fn long(&mut self, number: i64) {
        let mut rest = ((number << 1) ^ (number >> 63)) as u64;
        while rest > 127 {
            self.0.push((rest & 127) as u8 | 128);
            rest >>= 7;
        }
        self.0.push(rest as u8);
    }

    pub(crate) fn text(&mut self, text: &str) {
        self.long(text.len() as i64);
        self.0.extend(text.as_bytes());
    }

    fn many<T>(&mut self, items: &[T], mut one: impl FnMut(&mut Self, &T)) {
        if !items.is_empty() {
            self.long(items.len() as i64);
            items.iter().for_each(|item| one(self, item));
        }
        self.long(0);
    }

    pub(crate) fn none(&mut self) {
        self.long(0);
    }
}

impl Manifest<'_> {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Avro(Vec::new());
        out.long(0x4D49_4C56);
        out.long(5);
        out.many(&[()], |out, ()| {
            out.many(&["100"], |out, column| out.text(column));
            out.many(self.rows, |out, path| {
                out.text(path);
                out.long(0);
                out.long(100);
                out.none();
            });
            out.text("parquet");
        });
        out.none();
        let filters: &[&str] = if self.has_filter { &["bloom_filter.100/1"] } else { &[] };
        out.many(filters, |out, path| {
            out.text("bloom_filter.100");
            out.many(&[path], |out, path| out.text(path));
            out.none();
        });
        out.none();
        out.many(self.texts, |out, path| {
            out.text(path);
            [101, 1, 1, 9].into_iter().for_each(|number| out.long(number));
        });
        out.0
    }
}
