//! Applies the move of objects to new packs.

use crate::{
    catalog::{Catalog, Piece},
    ids::Seq,
    record::Repacked,
};

impl Catalog {
    pub(super) fn repack(&mut self, seq: Seq, repacked: &Repacked) {
        self.names.extend(repacked.packs.iter().chain([&repacked.piece]).map(|file| file.path.clone()));
        let stored = repacked.piece.clone();
        self.pieces.insert(seq, Piece { stored, removes: false, objects: 0, bytes: 0, stored_bytes: 0, merged: None });
        self.last_repack = Some(seq);
        self.supersede(seq, repacked.packs.clone());
    }
}
