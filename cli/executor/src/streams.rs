//! The service `ByteStream`, for blobs of any size.

use std::io::{self, Read};

use bazel_remote_apis::google::bytestream::byte_stream_server::ByteStream;
use bazel_remote_apis::google::bytestream::{
    QueryWriteStatusRequest, QueryWriteStatusResponse, ReadRequest, ReadResponse, WriteRequest,
    WriteResponse,
};
use mesh_protocol::name::Digest;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming, async_trait};

use crate::blobs::{Blobs, stored};
use crate::{Answers, blocking, digest, failure, limits};

/// Returns the blob in the name of a resource: `[INSTANCE/][uploads/ID/]blobs/HASH/SIZE[/ANYTHING]`.
fn blob_in(resource: &str) -> Result<Digest, Status> {
    let mut parts = resource.split('/').skip_while(|it| *it != "blobs").skip(1);
    match (parts.next(), parts.next()) {
        (Some(hash), Some(size)) => digest::of_parts(hash, size),
        _ => Err(Status::invalid_argument("the name of a resource needs blobs/HASH/SIZE")),
    }
}

#[async_trait]
impl ByteStream for Blobs {
    type ReadStream = Answers<ReadResponse>;

    async fn read(
        &self,
        request: Request<ReadRequest>,
    ) -> Result<Response<Self::ReadStream>, Status> {
        let ReadRequest { resource_name, read_offset, read_limit } = request.into_inner();
        let (blobs, blob) = (self.clone(), blob_in(&resource_name)?);
        let offset = u64::try_from(read_offset).ok().filter(|it| *it <= blob.length);
        let range = offset.zip(u64::try_from(read_limit).ok());
        let (offset, limit) =
            range.ok_or_else(|| Status::out_of_range("the range is not in the blob"))?;
        let (sender, pieces) = mpsc::channel(2);
        tokio::task::spawn_blocking(move || {
            let send = || {
                blobs.require(blob)?;
                let mut reader = blobs.0.open_checked(blob).map_err(failure::of)?;
                io::copy(&mut (&mut reader).take(offset), &mut io::sink())?;
                let mut reader = reader.take(if limit == 0 { u64::MAX } else { limit });
                loop {
                    let mut data =
                        Vec::with_capacity(blob.length.min(limits::PIECE_BYTES) as usize);
                    let length = (&mut reader).take(limits::PIECE_BYTES).read_to_end(&mut data)?;
                    if length == 0 || sender.blocking_send(Ok(ReadResponse { data })).is_err() {
                        return Ok(());
                    }
                }
            };
            // The client may be gone.
            send().unwrap_or_else(|error: Status| drop(sender.blocking_send(Err(error))));
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(pieces))))
    }

    async fn write(
        &self,
        request: Request<Streaming<WriteRequest>>,
    ) -> Result<Response<WriteResponse>, Status> {
        let (mut pieces, early) =
            (request.into_inner(), || Status::invalid_argument("the upload has ended early"));
        let mut piece = pieces.message().await?.ok_or_else(early)?;
        let (blobs, blob) = (self.clone(), blob_in(&piece.resource_name)?);
        let done = Response::new(WriteResponse { committed_size: blob.length.cast_signed() });
        let begin = move || {
            (!blobs.has(blob)).then(|| blobs.0.receive(blob)).transpose().map_err(failure::of)
        };
        let Some(mut incoming) = blocking(begin).await? else { return Ok(done) };
        let mut written = 0;
        loop {
            let WriteRequest { write_offset, finish_write, data, .. } = piece;
            let start = written;
            written += data.len() as u64;
            if write_offset != start.cast_signed()
                || written > blob.length
                || finish_write && written < blob.length
            {
                return Err(Status::invalid_argument(
                    "the pieces do not match the size of their blob",
                ));
            }
            if finish_write {
                let finish =
                    move || incoming.write_at(start, &data).and_then(|()| incoming.finish());
                return stored(blocking(|| finish().map_err(failure::of)).await?).map(|()| done);
            }
            incoming = blocking(move || {
                incoming.write_at(start, &data).map(|()| incoming).map_err(failure::of)
            })
            .await?;
            piece = pieces.message().await?.ok_or_else(early)?;
        }
    }

    /// An interrupted upload begins again.
    async fn query_write_status(
        &self,
        request: Request<QueryWriteStatusRequest>,
    ) -> Result<Response<QueryWriteStatusResponse>, Status> {
        let (blobs, blob) = (self.clone(), blob_in(&request.get_ref().resource_name)?);
        let complete = blocking(move || Ok(blobs.has(blob))).await?;
        let committed_size = if complete { blob.length.cast_signed() } else { 0 };
        Ok(Response::new(QueryWriteStatusResponse { committed_size, complete }))
    }
}
