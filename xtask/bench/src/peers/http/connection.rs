//! A minimal HTTP/1.1 client. It shares the CPUs with the servers, so it does as little work as possible.

use std::io::Write as _;

use harness::task::Result;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

/// A connection that stays open.
pub(crate) struct Connection<S = TcpStream> {
    stream: BufReader<S>,
    /// Further headers of each request, each with its line break.
    pub(crate) headers: String,
    /// The request, and then the body of its response.
    bytes: Vec<u8>,
    line: String,
}

impl Connection {
    pub(crate) async fn open(address: &str) -> Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Connection::over(stream))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<S> {
    pub(crate) fn over(stream: S) -> Self {
        Connection {
            stream: BufReader::new(stream),
            headers: String::new(),
            bytes: Vec::new(),
            line: String::new(),
        }
    }

    /// Returns the body of the response, which must be a success.
    pub(crate) async fn call(&mut self, method: &str, target: &str, body: &str) -> Result<&str> {
        let (status, length) = self.begin(method, target, body).await?;
        self.bytes.clear();
        match length {
            Some(length) => self.take(length).await?,
            None => self.take_chunks().await?,
        }
        let body = str::from_utf8(&self.bytes)?;
        ensure!((200..300).contains(&status), "{method} {target}: {status} {body}");
        Ok(body)
    }

    /// Sends a request, and reads only the head of its response. Returns the status and the body's length.
    pub(crate) async fn begin(
        &mut self,
        method: &str,
        target: &str,
        body: &str,
    ) -> Result<(u16, Option<usize>)> {
        self.bytes.clear();
        let (length, headers) = (body.len(), &self.headers);
        write!(
            self.bytes,
            "{method} {target} HTTP/1.1\r\nhost: 127.0.0.1\r\n{headers}content-length: {length}\r\n\r\n{body}"
        )?;
        self.stream.get_mut().write_all(&self.bytes).await?;
        self.stream.get_mut().flush().await?;
        let status = self.line().await?.split(' ').nth(1).unwrap_or_default().parse()?;
        // A 204 response has neither a body nor a length.
        let mut length = (status == 204).then_some(0);
        while let Some((name, value)) = self.line().await?.split_once(':') {
            if name.eq_ignore_ascii_case("content-length") {
                length = Some(value.trim().parse()?);
            }
        }
        Ok((status, length))
    }

    /// Returns the next whole events of a stream that has begun.
    #[cfg(feature = "others")]
    pub(crate) async fn events(&mut self) -> Result<&str> {
        self.bytes.clear();
        while !self.bytes.ends_with(b"\n\n") {
            ensure!(self.take_chunk().await?, "the event stream has ended");
        }
        Ok(str::from_utf8(&self.bytes)?)
    }

    /// Returns false at the end of the body.
    async fn take_chunk(&mut self) -> Result<bool> {
        let length = usize::from_str_radix(self.line().await?, 16)?;
        if length > 0 {
            self.take(length).await?;
            self.line().await?;
        }
        Ok(length > 0)
    }

    async fn take_chunks(&mut self) -> Result<()> {
        while self.take_chunk().await? {}
        // Trailers may follow the last chunk.
        while !self.line().await?.is_empty() {}
        Ok(())
    }

    async fn take(&mut self, length: usize) -> Result<()> {
        let begin = self.bytes.len();
        self.bytes.resize(begin + length, 0);
        self.stream.read_exact(&mut self.bytes[begin..]).await?;
        Ok(())
    }

    async fn line(&mut self) -> Result<&str> {
        self.line.clear();
        ensure!(self.stream.read_line(&mut self.line).await? > 0, "the server has closed the connection");
        Ok(self.line.trim_end())
    }
}
