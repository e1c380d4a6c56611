//! Gives watch streams access to the store.

use bytes::Bytes;
use eyrie_api::pb;
use eyrie_state::{KeyRange, KeyValue, Revision, TableFault};
use tonic::Status;

use crate::store::Store;
use crate::watch::{Source, View, before};

impl Source for Store {
    type Records = <eyrie_disk::tables::RedbTables as eyrie_state::Tables>::Records;

    fn view(&self) -> View<Self::Records> {
        self.read(|state| View {
            revision: state.revision(),
            compacted: state.compacted().unwrap_or_default(),
            records: state.records(),
        })
    }

    fn revision(&self) -> Revision {
        Store::revision(self)
    }

    fn before(&self, wanted: &[(Bytes, Revision)]) -> Result<Vec<Option<KeyValue>>, TableFault> {
        before(wanted, |ranges| self.read(|state| ranges.iter().map(|range| state.plan_range(range).ok()).collect()))
    }

    fn permit(&self, keys: &KeyRange) -> Result<(), Status> {
        Ok(self.read(|state| self.permit_read(state, keys))?)
    }

    fn header(&self, revision: Revision) -> pb::ResponseHeader {
        Store::header(self, revision)
    }
}
