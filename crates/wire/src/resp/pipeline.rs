//! Requests parsed ahead of their execution.
//!
//! A client that pipelines sends many requests at once. The executor wants to know the next few before the first runs,
//! so that the memory which they look up can be loaded while others are still waiting for theirs. A [`Pipeline`] parses
//! each request once, and keeps the positions of its arguments until it is executed.
//!
//! The buffer may move between calls, as long as the first request that waits stays at its start.

use smallvec::SmallVec;

use super::error::ProtocolError;
use super::request::{KEPT_CAPACITY, Limits, Parsed, RequestParser, parse_whole};
use crate::quoting::Span;

/// The arguments of one request; few requests have more than fit inline.
pub type Args<'a> = SmallVec<&'a [u8], 8>;

/// The position at which one request ends and the next begins.
#[derive(Clone, Copy, Debug, Default)]
struct Border {
    /// The boundary's offset in the bytes that were parsed.
    byte: usize,
    /// The boundary's index in `spans`.
    span: usize,
}

/// Requests that are parsed and not executed yet, oldest first, and the parser for further ones.
#[derive(Debug, Default)]
pub struct Pipeline {
    parser: RequestParser,
    /// The arguments of all requests, as positions in the bytes that were parsed.
    spans: Vec<Span>,
    ends: Vec<Border>,
    /// The number of executed requests, and the position at which the next one begins.
    done: usize,
    next: Border,
}

/// A parsed request that waits to be executed.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    spans: &'a [Span],
    bytes: &'a [u8],
    /// Bytes of executed requests, which the spans still count.
    gone: usize,
}

impl<'a> Request<'a> {
    /// The request's arguments, the command's name first; none if it is an empty request.
    #[inline(always)]
    pub fn args(self) -> impl ExactSizeIterator<Item = &'a [u8]> {
        self.spans.iter().map(move |span| self.bytes_of(span))
    }

    /// The argument at `index`.
    #[inline(always)]
    pub fn arg(self, index: usize) -> Option<&'a [u8]> {
        self.spans.get(index).map(|span| self.bytes_of(span))
    }

    #[inline(always)]
    fn bytes_of(self, span: &Span) -> &'a [u8] {
        Span { start: span.start - self.gone, len: span.len }.of(self.bytes)
    }
}

impl Pipeline {
    /// An empty pipeline, at the start of a request.
    pub fn new() -> Self {
        Self::default()
    }

    /// The memory that the pipeline keeps for the positions of arguments, in bytes.
    pub fn memory_usage(&self) -> usize {
        self.parser.memory_usage() + self.spans.capacity() * size_of::<Span>()
    }

    /// The number of requests that wait to be executed.
    #[inline]
    pub fn len(&self) -> usize {
        self.ends.len() - self.done
    }

    /// Whether no request waits.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.done == self.ends.len()
    }

    /// Parses up to `most` requests out of `buf`, once all earlier ones are executed. `buf` starts after the last of
    /// those. If none is whole, returns the minimum number of missing bytes, as in [`Parsed::Incomplete`].
    ///
    /// # Errors
    /// The protocol violation in the first request. One that follows whole requests is found again when it has become
    /// the first.
    #[inline]
    pub fn fill(&mut self, buf: &[u8], limits: &Limits, most: usize) -> Result<usize, ProtocolError> {
        debug_assert!(self.is_empty(), "what waits comes first");
        self.ends.clear();
        self.spans.clear();
        // One exceptional request must not pin its memory for the life of the connection.
        if self.spans.capacity() > KEPT_CAPACITY {
            self.spans.shrink_to(KEPT_CAPACITY);
        }
        (self.done, self.next) = (0, Border::default());
        if buf.is_empty() {
            self.parser.reset();
            return Ok(1);
        }
        let mut start = if self.parser.is_midway() { 0 } else { self.take_whole(buf, limits, most) };
        // The arguments of an inline request live in the parser, so it must be the only waiting request.
        while self.ends.len() < most && !(self.parser.is_inline() && start > 0) {
            let len = match self.parser.parse(&buf[start..], limits) {
                Ok(Parsed::Incomplete { wanted }) => return Ok(wanted),
                Err(error) if start == 0 => return Err(error),
                Ok(Parsed::Complete { len } | Parsed::Empty { len })
                    if start == 0 || !self.parser.is_inline() =>
                {
                    len
                }
                _ => {
                    self.parser.reset();
                    break;
                }
            };
            let moved = |span: &Span| Span { start: start + span.start, len: span.len };
            self.spans.extend(self.parser.spans().iter().map(moved));
            start += len;
            self.ends.push(Border { byte: start, span: self.spans.len() });
        }
        Ok(0)
    }

    /// Forgets all requests, and parses up to `most` ordinary and whole ones from the start of `buf`. This is for a look
    /// at bytes that another parser will consume.
    pub fn fill_anew(&mut self, buf: &[u8], limits: &Limits, most: usize) {
        self.ends.clear();
        self.spans.clear();
        (self.done, self.next) = (0, Border::default());
        self.take_whole(buf, limits, most);
    }

    /// Parses as many requests as the fast parser can handle. Returns their total length.
    fn take_whole(&mut self, buf: &[u8], limits: &Limits, most: usize) -> usize {
        self.parser.reset();
        // Move `spans` into a local, so that the compiler keeps its length in a register.
        let mut spans = std::mem::take(&mut self.spans);
        let mut end = Border::default();
        while self.ends.len() < most
            && let Some(byte) = parse_whole(buf, end.byte, limits, &mut spans)
        {
            end = Border { byte, span: spans.len() };
            self.ends.push(end);
        }
        spans.truncate(end.span);
        self.spans = spans;
        end.byte
    }

    /// The requests that wait, in order; `buf` starts at the first one's first byte.
    #[inline(always)]
    pub fn requests<'a>(&'a self, buf: &'a [u8]) -> impl Iterator<Item = Request<'a>> {
        let (bytes, gone, mut first) = (self.parser.bytes(buf), self.next.byte, self.next.span);
        self.ends[self.done..].iter().map(move |end| Request {
            spans: &self.spans[std::mem::replace(&mut first, end.span)..end.span],
            bytes,
            gone,
        })
    }

    /// The arguments of the first waiting request.
    #[inline(always)]
    pub fn args<'a>(&'a self, buf: &'a [u8]) -> Args<'a> {
        let Some(request) = self.requests(buf).next() else { return Args::new() };
        let (mut args, count) = ([&buf[..0]; 8], request.args().len());
        if count > args.len() {
            return request.args().collect();
        }
        args.iter_mut().zip(request.args()).for_each(|(place, arg)| *place = arg);
        Args::inline_with_length(args, count)
    }

    /// Removes the first `count` waiting requests after their execution, and returns their total length.
    ///
    /// # Panics
    /// Panics if fewer requests wait, or `count` is 0.
    #[inline]
    pub fn pop(&mut self, count: usize) -> usize {
        let end = self.ends[self.done..][count - 1];
        self.done += count;
        end.byte - std::mem::replace(&mut self.next, end).byte
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn collect(stream: &[u8], cuts: &[usize], most: usize) -> (Vec<Vec<Vec<u8>>>, Option<ProtocolError>) {
        let (mut pipeline, limits) = (Pipeline::new(), Limits::default());
        let (mut requests, mut start) = (Vec::new(), 0);
        for &end in cuts.iter().chain([&stream.len()]) {
            loop {
                match pipeline.fill(&stream[start..end], &limits, most) {
                    Err(error) => return (requests, Some(error)),
                    Ok(missing) if pipeline.is_empty() => {
                        assert!(missing > 0, "either a request or a wish for more");
                        break;
                    }
                    Ok(_) => {}
                }
                while !pipeline.is_empty() {
                    let buf = &stream[start..end];
                    let seconds: Vec<_> =
                        pipeline.requests(buf).filter_map(|request| request.arg(1)).collect();
                    let args = pipeline.args(buf);
                    if let Some(second) = args.get(1) {
                        assert_eq!(seconds.first(), Some(second));
                    }
                    if !args.is_empty() {
                        requests.push(args.iter().map(|arg| arg.to_vec()).collect());
                    }
                    drop(args);
                    start += pipeline.pop(1);
                }
            }
        }
        (requests, None)
    }

    #[test]
    fn an_error_behind_whole_requests_comes_after_them() {
        let (requests, error) = collect(b"*1\r\n$4\r\nPING\r\n*1\r\n:4\r\n", &[], 16);
        assert_eq!(requests, [[b"PING".to_vec()]]);
        assert_eq!(error, Some(ProtocolError::ExpectedBulk(b':')));
    }

    #[test]
    fn a_huge_request_that_came_in_pieces_leaves_no_memory_behind() {
        let request = [&b"*100000\r\n"[..], &b"$1\r\na\r\n".repeat(100_000)].concat();
        let (mut pipeline, limits) = (Pipeline::new(), Limits::default());
        for part in [&request[..100], &request[..]] {
            pipeline.fill(part, &limits, 16).unwrap();
        }
        assert_eq!(pipeline.pop(1), request.len());
        pipeline.fill(&[], &limits, 16).unwrap();
        assert!(pipeline.memory_usage() <= 2 * KEPT_CAPACITY * size_of::<Span>());
    }

    #[test]
    fn inline_requests_keep_their_arguments_until_they_are_executed() {
        let (requests, error) = collect(b"SET a \"b c\"\r\n\r\nGET a\r\n*1\r\n$4\r\nPING\r\n", &[], 16);
        let expected: [&[&[u8]]; 3] = [&[b"SET", b"a", b"b c"], &[b"GET", b"a"], &[b"PING"]];
        assert_eq!(requests, expected);
        assert_eq!(error, None);
    }

    proptest! {
        /// Bytes that arrive one by one never take the fast parser, so they serve as the reference.
        #[test]
        fn the_short_way_agrees_with_the_parser(at in 0usize..49, byte in any::<u8>()) {
            let mut stream = *b"*2\r\n$3\r\nGET\r\n$10\r\nabcdefghij\r\n*2\r\n$0\r\n\r\n$3\r\nkey\r\n";
            stream[at] = byte;
            let cuts: Vec<usize> = (0..stream.len()).collect();
            prop_assert_eq!(collect(&stream, &cuts, 16), collect(&stream, &[], 16));
        }

        /// The parsed requests are the same, however many are parsed ahead and wherever reads end.
        #[test]
        fn parsing_ahead_changes_nothing(
            pieces in proptest::collection::vec(prop_oneof![
                Just(&b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n"[..]),
                Just(&b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$5\r\nvalue\r\n"[..]),
                Just(&b"PING one two\r\n"[..]),
                Just(&b"\r\n"[..]),
                Just(&b"*0\r\n"[..]),
                Just(&b"*1\r\n$-1\r\n"[..]),
            ], 0..20),
            cuts in proptest::collection::vec(0usize..400, 0..6),
            most in 1usize..20,
        ) {
            let stream = pieces.concat();
            let mut cuts: Vec<usize> = cuts.into_iter().map(|cut| cut.min(stream.len())).collect();
            cuts.sort_unstable();
            prop_assert_eq!(collect(&stream, &cuts, most), collect(&stream, &[], 1));
        }
    }
}
