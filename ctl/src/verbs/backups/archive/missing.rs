//! Finds the writes that no base leads to, and so the objects that an archive lacks.

use redoubt_archive::catalog::Catalog;
use redoubt_archive::name::{Base, Name, Segment};

use crate::moment::text;

/// An object that is missing before a run of segments.
pub struct Missing {
    pub text: String,
    /// The object was never stored, or was pruned, and the archive has begun anew since.
    pub is_harmless: bool,
}

/// The objects that the writes since a time lack.
pub fn missing_objects(catalog: &Catalog, since_ms: u64) -> impl Iterator<Item = Missing> {
    stranded_runs(catalog, since_ms).into_iter().filter(move |(_, last)| last.to_ms >= since_ms).map(move |(first, last)| {
        let spans = || catalog.spans.iter();
        let began_anew =
            spans().any(|span| span.from_ms > last.from_ms) && spans().all(|span| span.first.from != last.to);
        // An archiver that ends before its base has arrived leaves a run whose first segment takes no time.
        let follows_span = spans().any(|span| span.last.to_ms <= first.from_ms);
        let follows_hole = first.from_ms != first.to_ms && (follows_span || follows_base(catalog, &first, since_ms));
        let text = format!(
            "No snapshot leads to the writes after {}: an object before {} is missing, or still on its way. If no later \
             time can be restored, restart redoubt-archive, which then takes a snapshot.",
            text(first.from_ms),
            Name::Segment(first)
        );
        Missing { text, is_harmless: began_anew && !follows_hole }
    })
}

/// Whether a base precedes a segment in a listing since some time. Such a listing lacks the span that would show a hole.
fn follows_base(catalog: &Catalog, segment: &Segment, since_ms: u64) -> bool {
    let precedes = |base: &Base| base.point.history == segment.from.history && base.point < segment.from;
    since_ms > 0 && catalog.bases.iter().any(precedes)
}

/// The first and the last segment of each run that cannot be restored.
fn stranded_runs(catalog: &Catalog, since_ms: u64) -> Vec<(Segment, Segment)> {
    // Pruning may leave the oldest writes without their base for a while.
    let first_ms = catalog.spans.iter().map(|span| span.from_ms).min();
    let is_expected = |it: &&Segment| Some(it.from_ms) > first_ms || follows_base(catalog, it, since_ms);
    let unreached = catalog.segments.iter().filter(|it| catalog.span_of(it.to).is_none());
    let mut stranded = Vec::from_iter(unreached.filter(is_expected).copied());
    stranded.sort_by_key(|it| it.from.offset);
    let mut runs: Vec<(Segment, Segment)> = Vec::new();
    for segment in stranded {
        let reaches = |last: &Segment| last.to.history == segment.from.history && last.to >= segment.from;
        match runs.iter_mut().rfind(|(_, last)| reaches(last)) {
            Some((_, last)) if segment.is_bridge() || segment.to > last.to => *last = segment,
            Some(_) => {}
            None => runs.push((segment, segment)),
        }
    }
    runs
}

#[cfg(test)]
mod tests {
    use redoubt_archive::name::{Point, Tag};
    use redoubt_replication::stamps::History;

    use super::*;

    #[test]
    fn a_later_beginning_excuses_a_base_that_never_arrived_and_no_lost_segment() {
        let (point, tag) = (|offset| Point { history: History(1), offset }, Tag::default());
        let mut names = Vec::new();
        for start in [10, 20, 30] {
            names.push(Name::Base(Base { point: point(start), time_ms: start, bytes: 1, tag }));
            names.extend((start..start + 4).map(|at| {
                let from_ms = (at - 1).max(start);
                Name::Segment(Segment {
                    from: point(at),
                    to: point(at + 1),
                    from_ms,
                    to_ms: at,
                    keys: 1,
                    tag,
                })
            }));
        }
        for (lost, since_ms, expected) in [
            (&[][..], 0, &[][..]),
            (&[5], 0, &[true]),
            (&[2, 5], 0, &[false, true]),
            (&[10], 0, &[false]),
            // A listing since a time begins with the segment that holds its base's point.
            (&[1, 2], 11, &[false]),
        ] {
            let catalog = Catalog::of(|take| {
                (0..names.len()).filter(|at| !lost.contains(at)).for_each(|at| take(names[at]));
                Ok::<_, ()>(())
            });
            assert_eq!(
                Vec::from_iter(missing_objects(&catalog.unwrap(), since_ms).map(|it| it.is_harmless)),
                expected
            );
        }
    }
}
