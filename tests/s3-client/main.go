// Makes the calls of Milvus with its S3 client, minio-go, and prints every result that does not depend on the server.
//
// usage: s3-client calls|rejected|write|dump URL BUCKET SECRET [CA_FILE]
//
// With a CA file it uses virtual-host style.
package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"math/rand"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

var (
	ctx    = context.Background()
	bucket = os.Args[3]
	none   = minio.PutObjectOptions{}
)

// Changes a request after it is signed.
type changing struct {
	inner  http.RoundTripper
	change func(*http.Request)
}

func (c changing) RoundTrip(request *http.Request) (*http.Response, error) {
	if c.change != nil && request.Method == "PUT" {
		c.change(request)
	}
	return c.inner.RoundTrip(request)
}

func connect(key, secret string, change func(*http.Request)) minio.Core {
	address := must(url.Parse(os.Args[2]))
	transport := &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("tcp", address.Host)
	}}
	options := &minio.Options{Creds: credentials.NewStaticV4(key, secret, ""), Transport: changing{transport, change}}
	host := address.Host
	if len(os.Args) > 5 {
		trusted := x509.NewCertPool()
		trusted.AppendCertsFromPEM(must(os.ReadFile(os.Args[5])))
		transport.TLSClientConfig = &tls.Config{RootCAs: trusted, ServerName: address.Hostname()}
		host, options.Secure, options.BucketLookup = "localhost:"+address.Port(), true, minio.BucketLookupDNS
	}
	return *must(minio.NewCore(host, options))
}

func must[T any](value T, err error) T {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	return value
}

func show(what string, err error, values ...any) {
	if failure := minio.ToErrorResponse(err); failure.Code != "" {
		fmt.Println(what, failure.StatusCode, failure.Code)
	} else {
		fmt.Println(what, must(values, err))
	}
}

func content(size int) []byte {
	data := make([]byte, size)
	rand.New(rand.NewSource(int64(size))).Read(data)
	return data
}

func put(s3 minio.Core, key string, size int, options minio.PutObjectOptions) {
	info, err := s3.Client.PutObject(ctx, bucket, key, bytes.NewReader(content(size)), int64(size), options)
	show("put "+key, err, info.ETag)
}

// Headers are names and values in turn.
func get(s3 minio.Core, key string, headers ...string) {
	options := minio.GetObjectOptions{}
	for at := 0; at < len(headers); at += 2 {
		options.Set(headers[at], headers[at+1])
	}
	body, info, answer, err := s3.GetObject(ctx, bucket, key, options)
	var data []byte
	if err == nil {
		data, err = io.ReadAll(body)
	}
	show("get "+key, err, info.Size, answer.Get("Content-Range"), fmt.Sprintf("%x", sha256.Sum256(data)))
}

func list(s3 minio.Core, options minio.ListObjectsOptions) (keys []string, sizes int64) {
	for object := range s3.Client.ListObjects(ctx, bucket, options) {
		keys, sizes = append(keys, must(object, object.Err).Key), sizes+object.Size
	}
	return
}

func reads(s3 minio.Core, key string) {
	info, err := s3.StatObject(ctx, bucket, key, minio.StatObjectOptions{})
	show("stat "+key, err, info.Size, info.UserMetadata)
	get(s3, key)
	for _, part := range []string{"0-0", "7-", "-9", "3-99999999", "99999999-"} {
		get(s3, key, "Range", "bytes="+part, "If-Match", `"`+info.ETag+`"`)
	}
	get(s3, key, "If-Match", `"other"`)
}

func multipart(s3 minio.Core) {
	id := must(s3.NewMultipartUpload(ctx, bucket, "new/joined", none))
	part := func(number int, from, size int64) minio.CompletePart {
		return must(s3.CopyObjectPart(ctx, bucket, "new/large", bucket, "new/joined", id, number, from, size, nil))
	}
	large, small, last := part(1, 12<<20, 5<<20), part(2, 5, 100), part(3, 0, 1)
	wrong := minio.CompletePart{PartNumber: 1, ETag: small.ETag}
	for _, parts := range [][]minio.CompletePart{{small, last}, {wrong}, {large, last}} {
		_, err := s3.CompleteMultipartUpload(ctx, bucket, "new/joined", id, parts, none)
		show("complete", err)
	}
	id = must(s3.NewMultipartUpload(ctx, bucket, "new/aborted", none))
	show("abort", s3.AbortMultipartUpload(ctx, bucket, "new/aborted", id))
	show("abort again", s3.AbortMultipartUpload(ctx, bucket, "new/aborted", id))
}

// The bucket must have at least five objects below files/.
func calls(s3 minio.Core) {
	fmt.Println("exists", must(s3.BucketExists(ctx, bucket)), must(s3.BucketExists(ctx, "another")))
	old, _ := list(s3, minio.ListObjectsOptions{Prefix: "files/", Recursive: true})
	put(s3, "new/a b+c&é%20<", 70_000, minio.PutObjectOptions{UserMetadata: map[string]string{"Fenced": "true"}})
	put(s3, "new/large", 17<<20+1, none)
	put(s3, "new/folder/", 0, none)
	put(s3, old[1], 50, minio.PutObjectOptions{SendContentMd5: true})
	once := connect("eyrie", os.Args[4], func(request *http.Request) { request.Header.Set("If-None-Match", "*") })
	for size, key := range []string{"new/once", "new/once", old[0]} {
		put(once, key, size+1, none)
	}
	for at, key := range []string{old[0], "new/a b+c&é%20<", "missing"} {
		to := minio.CopyDestOptions{Bucket: bucket, Object: fmt.Sprint("new/copy", at)}
		info, err := s3.Client.CopyObject(ctx, to, minio.CopySrcOptions{Bucket: bucket, Object: key})
		show("copy "+key, err, info.Key)
	}
	multipart(s3)
	for _, key := range []string{old[2], old[2], "missing"} {
		show("delete "+key, s3.RemoveObject(ctx, bucket, key, minio.RemoveObjectOptions{}))
	}
	several := make(chan minio.ObjectInfo, 2)
	several <- minio.ObjectInfo{Key: old[3]}
	several <- minio.ObjectInfo{Key: old[4]}
	close(several)
	for failure := range s3.RemoveObjects(ctx, bucket, several, minio.RemoveObjectsOptions{}) {
		show("delete "+failure.ObjectName, failure.Err)
	}
	for _, key := range []string{old[0], old[1], old[2], "new/large", "new/copy1", "new/joined"} {
		reads(s3, key)
	}
	for _, prefix := range []string{"", "files/", "files/insert", "new/", "justforconnectioncheck"} {
		for _, first := range []bool{false, true} {
			fmt.Println(list(s3, minio.ListObjectsOptions{Prefix: prefix, UseV1: first}))
			fmt.Println(list(s3, minio.ListObjectsOptions{Prefix: prefix, UseV1: first, Recursive: true, MaxKeys: 25}))
		}
	}
	dump(s3)
}

func rejected(s3 minio.Core) {
	put(connect("other", os.Args[4], nil), "x", 1, none)
	put(connect("eyrie", "wrong", nil), "x", 1, none)
	put(connect("eyrie", "wrong", nil), "x", 12<<20, none)
	put(connect("", "", nil), "x", 1, none)
	put(connect("eyrie", os.Args[4], func(request *http.Request) { request.URL.Path += "y" }), "x", 1, none)
	put(connect("eyrie", os.Args[4], func(request *http.Request) {
		body := must(io.ReadAll(request.Body))
		body[500] ^= 1
		request.Body = io.NopCloser(bytes.NewReader(body))
	}), "x", 1000, none)
	_, err := s3.PutObject(ctx, bucket, "x", strings.NewReader("x"), 1, "AAAAAAAAAAAAAAAAAAAAAA==", "", none)
	show("put x", err)
	get(s3, "x")
}

// Writes and deletes until the server is gone. Prints what dump must print later, and what it must not.
func write(s3 minio.Core) {
	for number := 0; ; number++ {
		key, data := fmt.Sprint("written/", os.Getpid(), "/", number), content(number*7919%100_000)
		must(s3.Client.PutObject(ctx, bucket, key, bytes.NewReader(data), int64(len(data)), none))
		if number%3 == 2 {
			fmt.Println("deleted", must(key, s3.RemoveObject(ctx, bucket, key, minio.RemoveObjectOptions{})))
		} else {
			show("get "+key, nil, len(data), "", fmt.Sprintf("%x", sha256.Sum256(data)))
		}
	}
}

func dump(s3 minio.Core) {
	keys, _ := list(s3, minio.ListObjectsOptions{Recursive: true})
	for _, key := range keys {
		get(s3, key)
	}
}

func main() {
	minio.MaxRetry = 1
	modes := map[string]func(minio.Core){"calls": calls, "rejected": rejected, "write": write, "dump": dump}
	modes[os.Args[1]](connect("eyrie", os.Args[4], nil))
}
