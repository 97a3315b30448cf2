// SPDX-License-Identifier: MIT
// A vendor's backend with net/http and pgx 5. See docs/use-cases/connect-your-backend.md.

package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/net/proxy"
)

// The token is valid for all customers, so the client follows no redirect.
var client = http.Client{
	CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
}

func send(ctx context.Context, method, target string, header http.Header) (int, string, error) {
	request, err := http.NewRequestWithContext(ctx, method, target, nil)
	if err != nil {
		return 0, "", err
	}
	request.Header = header
	response, err := client.Do(request)
	if err != nil {
		return 0, "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	return response.StatusCode, strings.TrimSpace(string(body)), err
}

// add creates the tenant, and returns the token for its agents. It fails if the id is taken.
func add(ctx context.Context, customer string) (string, error) {
	status, body, err := send(ctx, "PUT", os.Getenv("ADMIN_URL")+"/tenants/"+url.PathEscape(customer), http.Header{
		"Authorization": {"Bearer " + os.Getenv("ADMIN_TOKEN")},
		"If-None-Match": {"*"},
	})
	if err != nil {
		return "", err
	}
	if status != http.StatusOK {
		return "", fmt.Errorf("%d %s", status, body)
	}
	var tenant struct{ Token string }
	err = json.Unmarshal([]byte(body), &tenant)
	return tenant.Token, err
}

func call(ctx context.Context, customer string) (string, error) {
	status, body, err := send(ctx, "GET", os.Getenv("PROXY_URL")+"/orders/1", http.Header{
		"X-Piko-Authorization": {"Bearer " + os.Getenv("PROXY_TOKEN")},
		"X-Piko-Endpoint":      {customer + "-api"},
	})
	return fmt.Sprintf("%d %s", status, body), err
}

func newPool(ctx context.Context, customer string) (*pgxpool.Pool, error) {
	password, err := os.ReadFile("customers/" + customer + "/password")
	if err != nil {
		return nil, err
	}
	config, err := pgxpool.ParseConfig("postgres://vendor@db.corp:5432/orders?pool_max_conns=4" +
		"&sslmode=verify-full&sslrootcert=" + url.QueryEscape("customers/"+customer+"/ca.pem"))
	if err != nil {
		return nil, err
	}
	forward := os.Getenv("FORWARD_ADDR")
	if forward == "" {
		forward = "127.0.0.1:1080"
	}
	socks, err := proxy.SOCKS5("tcp", forward, &proxy.Auth{User: customer, Password: os.Getenv("FORWARD_PASSWORD")}, nil)
	if err != nil {
		return nil, err
	}

	config.ConnConfig.Password = strings.TrimSpace(string(password))
	// For a cancel request, pgx asks for the connection's remote address, which is the forward's. So ignore that argument.
	database := net.JoinHostPort(config.ConnConfig.Host, fmt.Sprint(config.ConnConfig.Port))
	config.ConnConfig.DialFunc = func(ctx context.Context, _, _ string) (net.Conn, error) {
		return socks.(proxy.ContextDialer).DialContext(ctx, "tcp", database)
	}
	// The agent resolves the name, in the customer's network.
	config.ConnConfig.LookupFunc = func(_ context.Context, host string) ([]string, error) { return []string{host}, nil }
	return pgxpool.NewWithConfig(ctx, config)
}

var pools sync.Map // one for each customer

func query(ctx context.Context, customer string) (string, error) {
	pool, found := pools.Load(customer)
	if !found {
		created, err := newPool(ctx, customer)
		if err != nil {
			return "", err
		}
		if pool, found = pools.LoadOrStore(customer, created); found {
			created.Close()
		}
	}
	var items []string
	err := pool.(*pgxpool.Pool).QueryRow(ctx, "select array(select item from orders)").Scan(&items)
	return strings.Join(items, ","), err
}

func main() {
	commands := map[string]func(context.Context, string) (string, error){"add": add, "call": call, "query": query}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Fields(lines.Text())
		if len(words) != 2 || commands[words[0]] == nil {
			fmt.Println("error: expected add, call or query, and a customer")
			continue
		}
		ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
		result, err := commands[words[0]](ctx, words[1])
		cancel()
		if err != nil {
			result = "error: " + err.Error()
		}
		fmt.Println(result)
	}
}
