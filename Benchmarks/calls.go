// SPDX-License-Identifier: MIT
// The service and the client of bench/call_rows.py, for HTTP/1.1, HTTP/2 without TLS, and unary gRPC.
// Usage: calls serve PORT | calls ADDRESS PROTOCOL up|down AT-ONCE SIZE...
// The protocol "close" is HTTP/1.1 with a new connection for each call.
// For each size, the client prints the median milliseconds until all calls of a batch are complete.
package main

import (
	"bytes"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"log"
	"math/rand"
	"net"
	"net/http"
	"os"
	"sort"
	"strconv"
	"sync"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/h2c"
)

const grpcType = "application/grpc"

var payload = make([]byte, 20_000_000)

// message returns a body and its length. A gRPC message has a prefix of five bytes.
func message(size int, isGRPC bool) (io.Reader, int) {
	if !isGRPC {
		return bytes.NewReader(payload[:size]), size
	}
	prefix := binary.BigEndian.AppendUint32([]byte{0}, uint32(size))
	return io.MultiReader(bytes.NewReader(prefix), bytes.NewReader(payload[:size])), size + len(prefix)
}

func checksum(body io.Reader) uint32 {
	sum := crc32.NewIEEE()
	if _, err := io.Copy(sum, body); err != nil {
		log.Fatal(err)
	}
	return sum.Sum32()
}

func serve(response http.ResponseWriter, request *http.Request) {
	isGRPC := request.Header.Get("content-type") == grpcType
	size, _ := strconv.Atoi(request.Header.Get("x-size"))
	body, length := message(size, isGRPC)
	response.Header().Set("x-checksum", fmt.Sprint(checksum(request.Body)))
	if isGRPC {
		response.Header().Set("content-type", grpcType)
		defer response.Header().Set(http.TrailerPrefix+"grpc-status", "0")
	} else {
		response.Header().Set("content-length", fmt.Sprint(length))
	}
	io.Copy(response, body)
}

// batch makes `count` calls at once, verifies both bodies of each, and returns the milliseconds.
func batch(client *http.Client, url string, isGRPC bool, up, down, count int) float64 {
	sent, _ := message(up, isGRPC)
	received, _ := message(down, isGRPC)
	sentSum, receivedSum := checksum(sent), checksum(received)

	var calls sync.WaitGroup
	began := time.Now()
	for i := 0; i < count; i++ {
		calls.Add(1)
		go func() {
			defer calls.Done()
			body, length := message(up, isGRPC)
			request, _ := http.NewRequest("POST", url, body)
			request.Host = "bench.localhost"
			request.Header.Set("x-piko-endpoint", "bench")
			request.Header.Set("x-size", fmt.Sprint(down))
			if isGRPC {
				request.Header.Set("content-type", grpcType)
				request.Header.Set("te", "trailers")
			} else {
				request.ContentLength = int64(length)
			}
			response, err := client.Do(request)
			if err != nil {
				log.Fatal(err)
			}
			defer response.Body.Close()
			if checksum(response.Body) != receivedSum || response.Header.Get("x-checksum") != fmt.Sprint(sentSum) {
				log.Fatal("a body has changed; status ", response.Status)
			}
		}()
	}
	calls.Wait()
	return time.Since(began).Seconds() * 1000
}

func measure(address, protocol, direction string, count int, sizes []string) {
	transport := &http.Transport{MaxIdleConnsPerHost: count, DisableKeepAlives: protocol == "close"}
	client := &http.Client{Transport: transport, Timeout: 2 * time.Minute}
	if protocol == "HTTP/2" || protocol == "gRPC" {
		dial := func(network, address string, _ *tls.Config) (net.Conn, error) { return net.Dial(network, address) }
		client.Transport = &http2.Transport{AllowHTTP: true, DialTLS: dial}
	}

	for _, word := range sizes {
		up, _ := strconv.Atoi(word)
		down := 0
		if direction == "down" {
			up, down = down, up
		}

		// The first half of the batches warms the connections up.
		times := make([]float64, 10)
		if (up+down)*count > 5_000_000 {
			times = times[:6]
		}
		if (up+down)*count > 50_000_000 {
			times = times[:2]
		}
		for i := range times {
			times[i] = batch(client, "http://"+address+"/bench/call", protocol == "gRPC", up, down, count)
		}
		log.Printf("%s: %.0f", word, times)
		times = times[len(times)/2:]
		sort.Float64s(times)
		fmt.Println(times[len(times)/2])
	}
}

func main() {
	rand.New(rand.NewSource(1)).Read(payload)
	if os.Args[1] == "serve" {
		// The service's own windows must not limit a direct call.
		windows := &http2.Server{MaxUploadBufferPerConnection: 64 << 20, MaxUploadBufferPerStream: 16 << 20}
		log.Fatal(http.ListenAndServe(":"+os.Args[2], h2c.NewHandler(http.HandlerFunc(serve), windows)))
	}
	count, _ := strconv.Atoi(os.Args[4])
	measure(os.Args[1], os.Args[2], os.Args[3], count, os.Args[5:])
}
