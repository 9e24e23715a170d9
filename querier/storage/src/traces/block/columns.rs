//! Decodes the columns of a span block, and caches them.
//!
//! Every query reads spans through these columns, whether a value is stored in a string column, a context or a
//! remainder. Only this module and the decoder of complete spans know about the verbatim rows of older releases.

use std::any::TypeId;
use std::hash::BuildHasher;
use std::sync::Arc;

use foldhash::HashSet;
use foldhash::quality::FixedState;
use tricord_model::protobuf::key_and_value;
use tricord_model::row_list::{gather, intersect, retain_by};
use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::column_id::{AttributeScope, ColumnId};
use super::context::ServiceTag;
use super::dictionary::{CellValue, DictionaryBuilder, SpanColumn};
use super::message::{column, decode_hex};
use super::{SpanBlock, SpanContext, SpanHeader, TraceRun};
use crate::Error;
use crate::event_columns::decode::ColumnReader;
use crate::generation::{CacheKeyKind, CacheWeight, ReadCache};

/// Decoding the columns of a smaller block costs little more than a cache lookup.
const MIN_CACHED_ROWS: usize = 64;

/// A query's access to the cache of decoded columns.
#[derive(Clone, Copy)]
pub(crate) struct ColumnCache<'a> {
    pub(crate) cache: &'a ReadCache,
    /// Background scans read each block about once, so they add nothing.
    pub(crate) is_read_only: bool,
}

struct ConvertedColumn<T> {
    value: T,
    bytes: usize,
}

impl<T: Send + Sync + 'static> CacheWeight for ConvertedColumn<T> {
    fn weight(&self) -> usize {
        self.bytes
    }
}

/// The distinct attribute keys of a block, each with its scope.
pub type AttributeNames = Vec<(AttributeScope, Box<str>)>;

impl<T: Copy + Send + Sync + 'static> CacheWeight for Box<[T]> {
    fn weight(&self) -> usize {
        size_of_val(&**self)
    }
}

impl CacheWeight for AttributeNames {
    fn weight(&self) -> usize {
        size_of_val(self.as_slice()) + self.iter().map(|(_, key)| key.len()).sum::<usize>()
    }
}

/// All methods that return a `Result` fail with [`Error::Corrupt`] if the block is corrupt.
impl SpanBlock<'_> {
    /// Returns a column with all stored rows. A missing field can be [`CellValue::Absent`] or have its default value.
    pub fn column(&self, id: ColumnId<'_>) -> Result<Arc<SpanColumn>, Error> {
        self.cached(id.scope(), id.name(), || match id.scope() {
            AttributeScope::Span => self.decode_span_column(id),
            AttributeScope::Resource | AttributeScope::Instrumentation => Ok(self.decode_context_column(id)),
            AttributeScope::Event | AttributeScope::Link => self.decode_member_column(id),
        })
    }

    /// Returns the span's row for each row of the columns of events or links, in ascending order.
    pub fn member_rows(&self, scope: AttributeScope) -> Result<Arc<Vec<u32>>, Error> {
        self.cached(scope, ("rows", ""), || Ok(self.members(scope)?.map(|(row, _)| row).collect()))
    }

    /// Returns another form of a column, which is cached like the column. `convert` also returns its size in bytes. A
    /// column can have only one form of each type.
    pub fn converted_column<T: Clone + Send + Sync + 'static>(
        &self,
        id: ColumnId<'_>,
        convert: impl FnOnce(&SpanColumn) -> (T, usize),
    ) -> Result<T, Error> {
        let load = || {
            let (value, bytes) = convert(&*self.column(id)?);
            Ok(ConvertedColumn { value, bytes })
        };
        Ok(self.cached(id.scope(), id.name(), load)?.value.clone())
    }

    /// Returns the stored rows that may belong to a service.
    pub(super) fn service_rows(&self, service: ServiceTag) -> Result<Arc<Vec<u32>>, Error> {
        self.cached(AttributeScope::Resource, ("rows", itoa::Buffer::new().format(service.0)), || {
            let mut rows = self.index.layout.rows_of_traces(&self.index.find_traces(Some(service), 0));
            let contexts = self.context_indexes(&rows);
            retain_by(&mut rows, &contexts, |context| {
                self.index.context_services[context as usize].may_be(service)
            });
            rows.shrink_to_fit();
            Ok(rows)
        })
    }

    /// Returns those of `rows` that have no parent.
    pub fn root_rows(&self, rows: &[u32]) -> Result<Vec<u32>, Error> {
        let roots = self.cached(AttributeScope::Span, ("roots", ""), || {
            let parents = (0..).zip(self.parent_ids(&self.stored_rows()));
            Ok(Vec::<u32>::from_iter(parents.filter(|(_, parent)| *parent == [0; 8]).map(|(row, _)| row)))
        })?;
        Ok(intersect(&roots, rows))
    }

    /// Returns a summary of each trace, by its position. `summarize` receives the rows and headers of one trace. The
    /// result is cached under `name`.
    pub fn summarize_traces<T: Copy + Default + Send + Sync + 'static>(
        &self,
        name: &str,
        summarize: fn(&[u32], &[SpanHeader]) -> T,
    ) -> Result<Arc<Box<[T]>>, Error> {
        let load = |rows: &[u32]| {
            let headers = self.headers(rows);
            let mut summaries = Vec::new();
            for TraceRun { position, indexes, .. } in self.traces(rows) {
                summaries.resize(position as usize, T::default());
                summaries.push(summarize(&rows[indexes.clone()], &headers[indexes]));
            }
            summaries.into_boxed_slice()
        };

        if self.has_partial_traces {
            Ok(Arc::new(load(self.rows())))
        } else {
            self.cached(AttributeScope::Span, ("traces", name), || Ok(load(&self.stored_rows())))
        }
    }

    /// Returns the attribute keys of all stored rows.
    pub fn attribute_names(&self) -> Result<Arc<AttributeNames>, Error> {
        self.cached(AttributeScope::Span, ("keys", ""), || {
            let rows = self.stored_rows();
            let mut names = AttributeNames::new();
            for scope in AttributeScope::ALL {
                names.extend(self.attribute_keys(scope, &rows)?.into_iter().map(|key| (scope, key.into())));
            }
            Ok(names)
        })
    }

    /// Returns the distinct keys of the attributes that any of `rows` has in a scope.
    pub fn attribute_keys(&self, scope: AttributeScope, rows: &[u32]) -> Result<HashSet<&str>, Error> {
        let mut keys: HashSet<&[u8]> = HashSet::default();
        let mut messages: Vec<&[u8]> = Vec::new();

        match scope {
            AttributeScope::Span => {
                let names = self.directory.layout.names_in_rows(rows.iter().map(|row| *row as usize));
                let attributes = names.into_iter().filter(|name| name.as_bytes()[0].is_ascii_lowercase());
                keys.extend(attributes.map(|name| &name.as_bytes()[1..]));

                for row in rows.iter().filter(|row| self.directory.is_verbatim(**row)) {
                    messages.push(self.remainder(*row)?);
                }
            }
            AttributeScope::Resource | AttributeScope::Instrumentation => {
                let mut is_used = vec![false; self.contexts().len()];
                self.context_indexes(rows).into_iter().for_each(|index| is_used[index as usize] = true);

                let used = self.contexts().iter().zip(is_used).filter(|(_, is_used)| *is_used);
                messages.extend(used.map(|(context, _)| context_message(context, scope)));
            }
            AttributeScope::Event | AttributeScope::Link => {
                for row in rows {
                    messages.extend(scope.messages(self.remainder(*row)?));
                }
            }
        }

        keys.extend(messages.into_iter().flat_map(|message| scope.attributes(message)).map(|(key, _)| key));
        Ok(keys.into_iter().map(|key| std::str::from_utf8(key).unwrap_or_default()).collect())
    }

    /// Returns a derived value from this query's earlier calls, from the cache, or else from `load`.
    pub(super) fn cached<T: CacheWeight>(
        &self,
        scope: AttributeScope,
        (field, key): (&str, &str),
        load: impl FnOnce() -> Result<T, Error>,
    ) -> Result<Arc<T>, Error> {
        let seed = FixedState::default().hash_one((TypeId::of::<T>(), scope as u8, field));
        let name_hash = xxh3_128_with_seed(key.as_bytes(), seed);
        let loaded = self.loaded.borrow().get(&name_hash).cloned();
        if let Some(value) = loaded.and_then(|value| value.downcast().ok()) {
            return Ok(value);
        }

        let value = match self.cache.filter(|_| self.stored_row_count() >= MIN_CACHED_ROWS) {
            Some(ColumnCache { cache, is_read_only }) => {
                let mut cache_key = cache.key(CacheKeyKind::SpanColumn);
                cache_key.number(self.index.id).bytes(&name_hash.to_le_bytes());
                if is_read_only {
                    cache.get(cache_key.finish()).map_or_else(|| load().map(Arc::new), Ok)?
                } else {
                    cache.get_or_load(cache_key.finish(), load)?
                }
            }
            None => Arc::new(load()?),
        };
        self.loaded.borrow_mut().insert(name_hash, Arc::clone(&value) as _);
        Ok(value)
    }

    fn decode_span_column(&self, id: ColumnId<'_>) -> Result<SpanColumn, Error> {
        let directory = &self.directory;
        let stored = directory.find(id);
        let name_indexes = Vec::from_iter(stored.iter().map(|(name_index, _)| *name_index));

        let mut dictionary = DictionaryBuilder::new();
        let mut buffer = Vec::new();
        let mut add_value = |index: usize, reader: &mut ColumnReader<'_>, position: u32| {
            push_stored_value(stored[index].1, (reader, position), &mut buffer, &mut dictionary)
        };
        let mut codes =
            directory.layout.read_codes(directory.encoded(self.bytes), &name_indexes, &mut add_value)?;

        if directory.layout.has_row_with_several(&name_indexes) {
            dictionary.mark_omitted_values();
        }

        if directory.may_have_verbatim_rows {
            for row in (0..codes.len() as u32).filter(|row| directory.is_verbatim(*row)) {
                codes[row as usize] = dictionary.intern_first(id.read(self.remainder(row)?));
            }
        }
        Ok(dictionary.finish(codes))
    }

    fn decode_context_column(&self, id: ColumnId<'_>) -> SpanColumn {
        let mut dictionary = DictionaryBuilder::new();
        let context_codes = self.contexts().iter().map(|context| match id {
            ColumnId::Service => dictionary.intern(CellValue::Text(&context.service)),
            ColumnId::ResourceSchema => dictionary.intern(CellValue::Text(&context.resource_schema_url)),
            ColumnId::ScopeSchema => dictionary.intern(CellValue::Text(&context.scope_schema_url)),
            _ => dictionary.intern_first(id.read(context_message(context, id.scope()))),
        });
        let context_codes = Vec::from_iter(context_codes);

        let rows = self.stored_rows();
        dictionary.finish(gather(&context_codes, &self.context_indexes(&rows)))
    }

    fn decode_member_column(&self, id: ColumnId<'_>) -> Result<SpanColumn, Error> {
        let mut dictionary = DictionaryBuilder::new();
        let codes =
            self.members(id.scope())?.map(|(_, member)| dictionary.intern_first(id.read(member))).collect();
        Ok(dictionary.finish(codes))
    }

    /// Iterates over the events or links of all stored rows, each with its row.
    fn members(&self, scope: AttributeScope) -> Result<impl Iterator<Item = (u32, &[u8])>, Error> {
        let remainders = (0..).zip(self.remainders()?.iter()).filter(|(_, remainder)| !remainder.is_empty());
        Ok(remainders
            .flat_map(move |(row, remainder)| scope.messages(remainder).map(move |member| (row, member))))
    }
}

fn context_message(context: &SpanContext, scope: AttributeScope) -> &[u8] {
    if scope == AttributeScope::Resource { &context.resource } else { &context.scope }
}

/// Adds the value at a position of a string column to `dictionary`, with the type that `letter` stands for.
fn push_stored_value(
    letter: u8,
    (reader, position): (&mut ColumnReader<'_>, u32),
    buffer: &mut Vec<u8>,
    dictionary: &mut DictionaryBuilder<'_>,
) -> Result<u32, Error> {
    if letter == column::INT
        && let Some(number) = reader.integer(0, position)?
    {
        return Ok(dictionary.push(CellValue::Int(number as i64)));
    }

    buffer.clear();
    reader.append_value(0, position, 0, buffer)?;
    let text = std::str::from_utf8(buffer).map_err(|_| Error::corrupt("span column is not valid UTF-8"))?;

    Ok(match letter {
        column::TEXT => dictionary.push(CellValue::Text(text)),
        column::INT => dictionary.push(CellValue::Int(text.parse().unwrap_or(0))),
        column::FLOAT => dictionary.push(CellValue::Float(text.parse().unwrap_or(0.0))),
        column::BOOL => dictionary.push(CellValue::Bool(text != "0")),
        _ => dictionary.push(CellValue::from_any_value(key_and_value(&decode_hex(text)).1)),
    })
}
