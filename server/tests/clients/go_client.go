// usage: go_client [-trusted FILE] HOST:PORT [FILTER]
//
// With a file of trusted certificates, in PEM format, the client uses TLS.
//
// Tests a running server with go-zookeeper (Debian's golang-github-samuel-go-zookeeper-dev).
//
// What this proves: every operation of that client works as ZooKeeper promises, with all kinds of nodes,
// versions, ACLs, watches, Multi and four-letter words. Its lock excludes others, is fair, and passes on when
// its holder dies. A session survives a lost connection, but not its timeout. On the wire, this client differs
// from others: its handshake has no read-only flag, and it sends credentials and watches with ordinary xids.
//
// A case is a function in `cases`. All cases run at the same time, each below its own path. The client gets a
// dialer that can cut its connection and keep it from reconnecting. Every wait has a deadline. Events are in
// order. So a case proves that no further event comes by waiting for a later one.
//
// Prints `ok NAME`, `skip NAME: why` or `FAILED NAME: why` for each case. The exit status is 0 only if nothing
// failed.
//
// Not here: operations that the client lacks (create2, containers, TTL nodes, persistent watches, whoAmI), and
// its FLWSrvr, which cannot parse the reply of Apache ZooKeeper since 3.5 (a fraction in the latency, another
// date format).
package main

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"flag"
	"fmt"
	"math/rand"
	"net"
	"os"
	"reflect"
	"runtime"
	"sort"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/samuel/go-zookeeper/zk"
)

const (
	wait     = 15 * time.Second // Upper bound for a single wait, long enough for a busy machine.
	caseTime = 90 * time.Second // Upper bound for a case.
)

var (
	address string
	secure  *tls.Config // Nil for plain connections.
	run     = fmt.Sprintf("%x-%x", os.Getpid(), time.Now().UnixNano()/1e6&0xffffff)
	open    = zk.WorldACL(zk.PermAll)
)

type failure string
type skip string

// Fails the calling case, and reports the line of the failed check.
func fail(format string, args ...interface{}) {
	lines := ""
	for depth := 1; depth < 12; depth++ {
		pc, _, line, ok := runtime.Caller(depth)
		if !ok || strings.HasSuffix(runtime.FuncForPC(pc).Name(), ".runCase.func1") {
			break
		}
		lines += fmt.Sprintf(" < %d", line)
	}
	panic(failure(fmt.Sprintf(format, args...) + " (go_client.go" + lines + ")"))
}

func must(err error) {
	if err != nil {
		fail("%v", err)
	}
}

func wants(got, want error) {
	if got != want {
		fail("got %v, want %v", got, want)
	}
}

func equal(got, want interface{}) {
	if !reflect.DeepEqual(got, want) {
		fail("got %+v, want %+v", got, want)
	}
}

func until(what string, condition func() bool) { untilIn(what, wait, condition) }

func untilIn(what string, limit time.Duration, condition func() bool) {
	for deadline := time.Now().Add(limit); !condition(); time.Sleep(3 * time.Millisecond) {
		if time.Now().After(deadline) {
			fail("waited %v for %s", limit, what)
		}
	}
}

func dial(network, address string, timeout time.Duration) (net.Conn, error) {
	if secure == nil {
		return net.DialTimeout(network, address, timeout)
	}
	return tls.DialWithDialer(&net.Dialer{Timeout: timeout}, network, address, secure)
}

// A client whose connection can be cut.
type client struct {
	*zk.Conn
	sessions, expired int32 // Number of session events: connected, expired.
	blocked           int32
	mutex             sync.Mutex
	conn              net.Conn
}

func (c *client) dial(network, address string, timeout time.Duration) (net.Conn, error) {
	if atomic.LoadInt32(&c.blocked) != 0 {
		return nil, errors.New("blocked")
	}
	conn, err := dial(network, address, timeout)
	if err != nil {
		return nil, err
	}
	c.mutex.Lock()
	defer c.mutex.Unlock()
	c.conn = conn
	return conn, nil
}

func (c *client) cut() {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	c.conn.Close()
}

func (c *client) block() {
	atomic.StoreInt32(&c.blocked, 1)
	c.cut()
	until("the lost connection", func() bool { return c.State() != zk.StateHasSession })
}

func (c *client) unblock() { atomic.StoreInt32(&c.blocked, 0) }

func (c *client) awaitSession(number int32) {
	until("a session", func() bool { return atomic.LoadInt32(&c.sessions) >= number })
}

type silent struct{}

func (silent) Printf(string, ...interface{}) {}

// What a case gets as its argument.
type test struct {
	root    string
	clients []*client
	mutex   sync.Mutex
}

func (t *test) connect(timeout time.Duration) *client {
	c := &client{}
	told := func(event zk.Event) {
		switch event.State {
		case zk.StateHasSession:
			atomic.AddInt32(&c.sessions, 1)
		case zk.StateExpired:
			atomic.AddInt32(&c.expired, 1)
		}
	}
	conn, _, err := zk.Connect([]string{address}, timeout, zk.WithDialer(c.dial), zk.WithEventCallback(told), zk.WithLogger(silent{}))
	must(err)
	c.Conn = conn
	t.mutex.Lock()
	t.clients = append(t.clients, c)
	t.mutex.Unlock()
	c.awaitSession(1)
	return c
}

func (t *test) path(name string) string { return t.root + "/" + name }

func create(c *client, path, data string, flags int32) string {
	made, err := c.Create(path, []byte(data), flags, open)
	must(err)
	return made
}

func children(c *client, path string) []string {
	names, stat, err := c.Children(path)
	must(err)
	equal(int(stat.NumChildren), len(names))
	sort.Strings(names)
	return names
}

func get(c *client, path string) (string, *zk.Stat) {
	data, stat, err := c.Get(path)
	must(err)
	return string(data), stat
}

func exists(c *client, path string) (bool, *zk.Stat) {
	there, stat, err := c.Exists(path)
	must(err)
	return there, stat
}

// Checks the one event of a watch.
func gets(events <-chan zk.Event, kind zk.EventType, path string) {
	select {
	case event := <-events:
		equal([]interface{}{event.Type, event.Path, event.Err}, []interface{}{kind, path, nil})
	case <-time.After(wait):
		fail("waited %v for %v of %s", wait, kind, path)
	}
}

func none(events <-chan zk.Event) {
	select {
	case event := <-events:
		fail("unexpected event %v", event)
	default:
	}
}

func dataW(c *client, path string) <-chan zk.Event {
	_, _, events, err := c.GetW(path)
	must(err)
	return events
}

func existsW(c *client, path string, want bool) <-chan zk.Event {
	there, _, events, err := c.ExistsW(path)
	must(err)
	equal(there, want)
	return events
}

func childrenW(c *client, path string) <-chan zk.Event {
	_, _, events, err := c.ChildrenW(path)
	must(err)
	return events
}

var cases = []func(*test){
	modes, data, refusals, watches, eventBeforeValue, lists, refusedIdentity, multi, failedMulti, pairs, pipelined, limitOfARequest,
	cutConnection, watchesOverACut, protectedCreate, idle, expiry, lockExcludes, lockOfTheDead, words,
}

func modes(t *test) {
	a, b := t.connect(6*time.Second), t.connect(6*time.Second)
	equal(create(a, t.root, "root", 0), t.root)
	equal(create(a, t.path("p"), "", 0), t.path("p"))
	equal(create(a, t.path("e"), "x", zk.FlagEphemeral), t.path("e"))
	// The suffix counts all children that were ever created.
	equal(create(a, t.path("s-"), "", zk.FlagSequence), t.path("s-0000000002"))
	must(a.Delete(t.path("s-0000000002"), 0))
	equal(create(a, t.path(""), "", zk.FlagSequence|zk.FlagEphemeral), t.path("0000000003"))
	for name, owner := range map[string]int64{"p": 0, "e": a.SessionID(), "0000000003": a.SessionID()} {
		_, stat := exists(b, t.path(name))
		equal(stat.EphemeralOwner, owner)
	}
	_, stat := get(b, t.root)
	equal([]int32{stat.NumChildren, stat.Cversion, stat.Version, stat.DataLength}, []int32{3, 5, 0, 4})
	// Closing a session deletes its nodes at once, without waiting for the timeout, and deletes no others.
	gone := existsW(b, t.path("e"), true)
	a.Close()
	gets(gone, zk.EventNodeDeleted, t.path("e"))
	equal(children(b, t.root), []string{"p"})
}

func data(t *test) {
	c := t.connect(6 * time.Second)
	_, err := c.Create(t.root, nil, 0, open)
	must(err)
	value, made, err := c.Get(t.root)
	must(err)
	equal(len(value), 0)
	first, err := c.Set(t.root, []byte("1"), 0)
	must(err)
	equal(first.Version, int32(1))
	_, err = c.Set(t.root, []byte("2"), 0)
	wants(err, zk.ErrBadVersion)
	wants(c.Delete(t.root, 0), zk.ErrBadVersion)
	big := make([]byte, 500000)
	rand.Read(big)
	second, err := c.Set(t.root, big, -1)
	must(err)
	if second.Mzxid <= first.Mzxid || second.Czxid != made.Czxid || second.Ctime != made.Ctime {
		fail("%+v after %+v", second, first)
	}
	value, stat, err := c.Get(t.root)
	must(err)
	equal(stat, second)
	equal(bytes.Equal(value, big), true)
	path, err := c.Sync(t.root)
	must(err)
	equal(path, t.root)
	must(c.Delete(t.root, 2))
	there, _ := exists(c, t.root)
	equal(there, false)
}

func refusals(t *test) {
	c := t.connect(6 * time.Second)
	create(c, t.root, "", 0)
	create(c, t.path("e"), "", zk.FlagEphemeral)
	_, before := exists(c, t.root)
	_, _, err := c.Get(t.path("none"))
	wants(err, zk.ErrNoNode)
	_, _, err = c.Children(t.path("none"))
	wants(err, zk.ErrNoNode)
	_, _, err = c.GetACL(t.path("none"))
	wants(err, zk.ErrNoNode)
	_, err = c.SetACL(t.path("none"), open, -1)
	wants(err, zk.ErrNoNode)
	_, err = c.Set(t.path("none"), nil, -1)
	wants(err, zk.ErrNoNode)
	wants(c.Delete(t.path("none"), -1), zk.ErrNoNode)
	_, err = c.Create(t.path("none/child"), nil, 0, open)
	wants(err, zk.ErrNoNode)
	_, err = c.Create(t.path("e"), nil, 0, open)
	wants(err, zk.ErrNodeExists)
	_, err = c.Create(t.path("e/child"), nil, 0, open)
	wants(err, zk.ErrNoChildrenForEphemerals)
	wants(c.Delete(t.root, -1), zk.ErrNotEmpty)
	_, err = c.Create(t.path("n"), nil, 0, nil)
	wants(err, zk.ErrInvalidACL)
	_, after := exists(c, t.root)
	equal(after, before)
}

func watches(t *test) {
	a, b := t.connect(6*time.Second), t.connect(6*time.Second)
	create(a, t.root, "", 0)
	create(a, t.path("n"), "", 0)
	onData, onExists, onChildren := dataW(a, t.path("n")), existsW(a, t.path("n"), true), childrenW(a, t.root)
	ofChild, absent := childrenW(a, t.path("n")), existsW(a, t.path("new"), false)
	_, err := b.Set(t.path("n"), []byte("1"), -1)
	must(err)
	gets(onData, zk.EventNodeDataChanged, t.path("n"))
	gets(onExists, zk.EventNodeDataChanged, t.path("n"))
	none(onChildren)
	create(b, t.path("new"), "", 0)
	gets(absent, zk.EventNodeCreated, t.path("new"))
	gets(onChildren, zk.EventNodeChildrenChanged, t.root)
	// This client drops its watch for children at the next event of the node, whatever its type.
	ofChild = childrenW(a, t.path("n"))
	must(b.Delete(t.path("n"), -1))
	gets(ofChild, zk.EventNodeDeleted, t.path("n"))
}

// A client gets the event for a change before it can read the change.
func eventBeforeValue(t *test) {
	a, b := t.connect(6*time.Second), t.connect(6*time.Second)
	create(a, t.root, "0", 0)
	for round := 1; round <= 50; round++ {
		value := strconv.Itoa(round)
		events := dataW(a, t.root)
		written := make(chan error, 1)
		go func() {
			_, err := b.Set(t.root, []byte(value), -1)
			written <- err
		}()
		until("the new value", func() bool {
			seen, _ := get(a, t.root)
			if seen == value && len(events) != 1 {
				fail("the new value came before its event")
			}
			return seen == value
		})
		must(<-written)
	}
}

func lists(t *test) {
	owner, other := t.connect(6*time.Second), t.connect(6*time.Second)
	must(owner.AddAuth("digest", []byte("ann:secret")))
	_, err := owner.Create(t.root, []byte("x"), 0, zk.AuthACL(zk.PermAll))
	must(err)
	acl, _, err := owner.GetACL(t.root)
	must(err)
	equal(acl, zk.DigestACL(zk.PermAll, "ann", "secret"))
	_, _, err = other.Get(t.root)
	wants(err, zk.ErrNoAuth)
	_, _, err = other.Children(t.root)
	wants(err, zk.ErrNoAuth)
	_, _, err = other.GetACL(t.root)
	wants(err, zk.ErrNoAuth)
	_, err = other.Set(t.root, nil, -1)
	wants(err, zk.ErrNoAuth)
	_, err = other.Create(t.path("child"), nil, 0, open)
	wants(err, zk.ErrNoAuth)
	_, err = other.SetACL(t.root, open, -1)
	wants(err, zk.ErrNoAuth)
	_, err = other.Multi(&zk.SetDataRequest{Path: t.root, Version: -1})
	wants(err, zk.ErrNoAuth)
	acl = append(zk.WorldACL(zk.PermRead), zk.DigestACL(zk.PermAll, "ann", "secret")...)
	acl = append(acl, zk.DigestACL(zk.PermWrite|zk.PermCreate, "bob", "b")...)
	_, err = owner.SetACL(t.root, acl, 7)
	wants(err, zk.ErrBadVersion)
	stat, err := owner.SetACL(t.root, acl, 0)
	must(err)
	equal(stat.Aversion, int32(1))
	// The digests are hidden from clients without the right to change the ACL.
	acl, _, err = other.GetACL(t.root)
	must(err)
	equal(acl, []zk.ACL{{Perms: 1, Scheme: "world", ID: "anyone"}, {Perms: 31, Scheme: "digest", ID: "ann:x"},
		{Perms: 6, Scheme: "digest", ID: "bob:x"}})
	must(other.AddAuth("digest", []byte("bob:wrong")))
	_, err = other.Set(t.root, nil, -1)
	wants(err, zk.ErrNoAuth)
	must(other.AddAuth("digest", []byte("bob:b")))
	_, err = other.Set(t.root, []byte("y"), -1)
	must(err)
	create(other, t.path("child"), "", 0)
	wants(other.Delete(t.path("child"), -1), zk.ErrNoAuth)
	_, err = other.SetACL(t.root, open, -1)
	wants(err, zk.ErrNoAuth)
	_, err = t.connect(6*time.Second).Create(t.root+"-bad", nil, 0, zk.AuthACL(zk.PermAll))
	wants(err, zk.ErrInvalidACL)
}

func refusedIdentity(t *test) {
	c := t.connect(6 * time.Second)
	wants(c.AddAuth("nosuch", []byte("x")), zk.ErrAuthFailed)
	c.awaitSession(2) // The server closes the connection, and the client reconnects.
	create(c, t.root, "", 0)
}

func multi(t *test) {
	a, b := t.connect(6*time.Second), t.connect(6*time.Second)
	create(a, t.root, "", 0)
	create(a, t.path("n"), "0", 0)
	create(a, t.path("old"), "", 0)
	told := childrenW(b, t.root)
	results, err := a.Multi(
		&zk.CheckVersionRequest{Path: t.path("n"), Version: 0},
		&zk.SetDataRequest{Path: t.path("n"), Data: []byte("1"), Version: 0},
		&zk.CreateRequest{Path: t.path("p"), Acl: open},
		&zk.CreateRequest{Path: t.path("p/child"), Acl: open, Flags: zk.FlagEphemeral},
		&zk.CreateRequest{Path: t.path("s-"), Acl: open, Flags: zk.FlagSequence},
		&zk.DeleteRequest{Path: t.path("old"), Version: 0},
		&zk.CheckVersionRequest{Path: t.path("n"), Version: 1},
	)
	must(err)
	equal(len(results), 7)
	equal(results[1].Stat.Version, int32(1))
	equal([]string{results[2].String, results[3].String, results[4].String},
		[]string{t.path("p"), t.path("p/child"), t.path("s-0000000003")})
	gets(told, zk.EventNodeChildrenChanged, t.root)
	equal(children(b, t.root), []string{"n", "p", "s-0000000003"})
	for _, name := range []string{"p", "p/child", "s-0000000003"} {
		_, stat := exists(b, t.path(name))
		equal(stat.Mzxid, results[1].Stat.Mzxid)
	}
}

func failedMulti(t *test) {
	a, b := t.connect(6*time.Second), t.connect(6*time.Second)
	create(a, t.root, "", 0)
	create(a, t.path("n"), "0", 0)
	_, before := exists(a, t.root)
	_, nodeBefore := exists(a, t.path("n"))
	onChildren, onData := childrenW(b, t.root), dataW(b, t.path("n"))
	for _, last := range []struct {
		op  interface{}
		err error
	}{
		{&zk.CheckVersionRequest{Path: t.path("n"), Version: 9}, zk.ErrBadVersion},
		{&zk.SetDataRequest{Path: t.path("none"), Version: -1}, zk.ErrNoNode},
		{&zk.CreateRequest{Path: t.path("n"), Acl: open}, zk.ErrNodeExists},
		{&zk.DeleteRequest{Path: t.root, Version: -1}, zk.ErrNotEmpty},
		{&zk.CreateRequest{Path: t.path("m")}, zk.ErrInvalidACL},
	} {
		results, err := a.Multi(
			&zk.CreateRequest{Path: t.path("p"), Acl: open},
			&zk.CreateRequest{Path: t.path("s-"), Acl: open, Flags: zk.FlagSequence},
			&zk.SetDataRequest{Path: t.path("n"), Data: []byte("1"), Version: 0},
			last.op,
			&zk.DeleteRequest{Path: t.path("n"), Version: -1},
		)
		wants(err, last.err)
		got := []error{}
		for _, result := range results {
			got = append(got, result.Error)
		}
		equal(got, []error{nil, nil, nil, last.err, zk.ErrUnknown}) // The client has no name for the error of operations after the failed one.
		_, after := exists(a, t.root)
		_, nodeAfter := exists(a, t.path("n"))
		equal([]*zk.Stat{after, nodeAfter}, []*zk.Stat{before, nodeBefore})
	}
	none(onChildren)
	none(onData)
	// The failed transactions used no sequence number and caused no event. This create causes the first one.
	equal(create(a, t.path("s-"), "", zk.FlagSequence), t.path("s-0000000001"))
	gets(onChildren, zk.EventNodeChildrenChanged, t.root)
	none(onData)
}

// Many clients change the same two nodes with version checks, in transactions. No change is lost.
func pairs(t *test) {
	const clients, rounds = 4, 25
	first := t.connect(6 * time.Second)
	create(first, t.root, "", 0)
	create(first, t.path("x"), "0", 0)
	create(first, t.path("y"), "0", 0)
	together(clients, func(int) {
		c := t.connect(6 * time.Second)
		for done := 0; done < rounds; {
			x, xs := get(c, t.path("x"))
			y, ys := get(c, t.path("y"))
			nx, _ := strconv.Atoi(x)
			ny, _ := strconv.Atoi(y)
			_, err := c.Multi(
				&zk.SetDataRequest{Path: t.path("x"), Data: []byte(strconv.Itoa(nx + 1)), Version: xs.Version},
				&zk.SetDataRequest{Path: t.path("y"), Data: []byte(strconv.Itoa(ny - 1)), Version: ys.Version})
			if err == nil {
				done++
			} else {
				wants(err, zk.ErrBadVersion)
			}
		}
	})
	x, xs := get(first, t.path("x"))
	y, ys := get(first, t.path("y"))
	equal([]interface{}{x, xs.Version, y, ys.Version}, []interface{}{"100", int32(100), "-100", int32(100)})
}

// Runs `count` functions at the same time, and fails if one of them fails.
func together(count int, what func(number int)) {
	var group sync.WaitGroup
	failures := make(chan interface{}, count)
	for number := 0; number < count; number++ {
		group.Add(1)
		go func(number int) {
			defer group.Done()
			defer func() {
				if why := recover(); why != nil {
					failures <- why
				}
			}()
			what(number)
		}(number)
	}
	group.Wait()
	select {
	case why := <-failures:
		panic(why)
	default:
	}
}

// Many requests at the same time on one connection. Each gets its own reply, and no sequence number is used twice.
func pipelined(t *test) {
	a, b := t.connect(6*time.Second), t.connect(6*time.Second)
	create(a, t.root, "", 0)
	var mutex sync.Mutex
	numbers := map[string]string{}
	together(400, func(number int) {
		c, value := []*client{a, b}[number%2], strconv.Itoa(number)
		path := create(c, t.path("q-"), value, zk.FlagSequence)
		got, stat := get(c, path)
		equal([]interface{}{got, stat.Version}, []interface{}{value, int32(0)})
		mutex.Lock()
		defer mutex.Unlock()
		numbers[path] = value
	})
	equal(len(numbers), 400)
	names := children(b, t.root)
	equal([]string{names[0], names[399]}, []string{"q-0000000000", "q-0000000399"})
}

func limitOfARequest(t *test) {
	c := t.connect(6 * time.Second)
	create(c, t.root, "", 0)
	session := c.SessionID()
	most := 1048575 - 8 - 4 - len(t.root) - 4 - 4
	_, err := c.Set(t.root, bytes.Repeat([]byte{1}, most), -1)
	must(err)
	if _, err = c.Set(t.root, bytes.Repeat([]byte{2}, most+1), -1); err == nil {
		fail("the server accepted a request that is one byte too long")
	}
	c.awaitSession(2)
	equal(c.SessionID(), session)
	value, stat := get(c, t.root)
	equal([]interface{}{len(value), value[0], stat.Version}, []interface{}{most, byte(1), int32(1)})
}

func cutConnection(t *test) {
	b := t.connect(6 * time.Second)
	create(b, t.root, "", 0)
	c := t.connect(20 * time.Second)
	must(c.AddAuth("digest", []byte("ann:secret")))
	session := c.SessionID()
	_, err := c.Create(t.path("e"), nil, zk.FlagEphemeral, zk.AuthACL(zk.PermAll))
	must(err)
	create(c, t.path("w"), "", 0)
	for round := int32(1); round <= 3; round++ {
		// The connection breaks while requests are in flight. All acknowledged writes must survive.
		var done int32
		paths := make([]string, 100)
		finished := make(chan struct{})
		go func() {
			defer close(finished)
			together(len(paths), func(number int) {
				path := fmt.Sprintf("%s/%d-%d", t.path("w"), round, number)
				if _, err := c.Create(path, nil, 0, open); err == nil {
					paths[number] = path
				}
				atomic.AddInt32(&done, 1)
			})
		}()
		until("the first reply", func() bool { return atomic.LoadInt32(&done) > 0 })
		c.cut()
		<-finished
		c.awaitSession(round + 1)
		equal(c.SessionID(), session)
		for _, path := range paths {
			if path != "" {
				there, _ := exists(b, path)
				equal(there, true)
			}
		}
		// Credentials belong to a connection. The client sends them again.
		_, stat, err := c.Get(t.path("e"))
		must(err)
		equal(stat.EphemeralOwner, session)
	}
	equal(atomic.LoadInt32(&c.expired), int32(0))
}

// A client that reconnects gets the events that it missed, and no others.
func watchesOverACut(t *test) {
	b := t.connect(6 * time.Second)
	create(b, t.root, "", 0)
	for _, name := range []string{"changed", "gone", "parent", "same"} {
		create(b, t.path(name), "", 0)
	}
	c := t.connect(20 * time.Second)
	changed, gone, same := dataW(c, t.path("changed")), dataW(c, t.path("gone")), dataW(c, t.path("same"))
	made, still, parent := existsW(c, t.path("new"), false), existsW(c, t.path("still"), false), childrenW(c, t.path("parent"))
	c.block()
	_, err := b.Set(t.path("changed"), nil, -1)
	must(err)
	must(b.Delete(t.path("gone"), -1))
	create(b, t.path("new"), "", 0)
	create(b, t.path("parent/child"), "", 0)
	c.unblock()
	gets(changed, zk.EventNodeDataChanged, t.path("changed"))
	gets(gone, zk.EventNodeDeleted, t.path("gone"))
	gets(made, zk.EventNodeCreated, t.path("new"))
	gets(parent, zk.EventNodeChildrenChanged, t.path("parent"))
	exists(c, t.root)
	none(same)
	none(still)
	_, err = b.Set(t.path("same"), nil, -1)
	must(err)
	gets(same, zk.EventNodeDataChanged, t.path("same"))
	create(b, t.path("still"), "", 0)
	gets(still, zk.EventNodeCreated, t.path("still"))
}

// A protected node is created at most once, even if the connection breaks during the create.
func protectedCreate(t *test) {
	c := t.connect(20 * time.Second)
	create(c, t.root, "", 0)
	for round := 0; round < 5; round++ {
		type result struct {
			path string
			err  error
		}
		results := make(chan result, 1)
		go func() {
			path, err := c.CreateProtectedEphemeralSequential(t.path("p-"), nil, open)
			results <- result{path, err}
		}()
		time.Sleep(time.Duration(rand.Intn(1000)) * time.Microsecond) // Cuts before, during or after the create.
		c.cut()
		made := <-results
		c.awaitSession(int32(round + 2))
		names := children(c, t.root)
		var network *net.OpError
		// A write after the cut fails with an OpError, which TLS leaves out.
		isCut := errors.As(made.err, &network) || errors.Is(made.err, net.ErrClosed)
		switch {
		case made.err == nil:
			equal(names, []string{strings.TrimPrefix(made.path, t.path(""))})
			must(c.Delete(made.path, -1))
		case made.err == zk.ErrNoServer || made.err == zk.ErrConnectionClosed || isCut:
			// This client looks for its node only once, and only after some errors.
			if len(names) > 1 {
				fail("%v after one creation", names)
			}
			for _, name := range names {
				must(c.Delete(t.path(name), -1))
			}
		default:
			must(made.err)
		}
	}
}

// Pings keep the session of an idle client alive.
func idle(t *test) {
	b, c := t.connect(6*time.Second), t.connect(3*time.Second)
	create(b, t.root, "", 0)
	create(c, t.path("e"), "", zk.FlagEphemeral)
	gone := existsW(b, t.path("e"), true)
	time.Sleep(7500 * time.Millisecond) // The case needs this idle time.
	none(gone)
	equal([]int32{atomic.LoadInt32(&c.sessions), atomic.LoadInt32(&c.expired)}, []int32{1, 0})
}

func expiry(t *test) {
	b, c := t.connect(6*time.Second), t.connect(3*time.Second)
	create(b, t.root, "", 0)
	create(c, t.path("e"), "", zk.FlagEphemeral)
	create(c, t.path("p"), "", 0)
	session, mine, gone := c.SessionID(), dataW(c, t.path("p")), existsW(b, t.path("e"), true)
	c.block()
	from := time.Now()
	untilIn("the end of the session", 60*time.Second, func() bool { return len(gone) > 0 })
	if took := time.Since(from); took < 1800*time.Millisecond {
		fail("expired after only %v; pings are 1 s apart, the timeout is 3 s", took)
	}
	gets(gone, zk.EventNodeDeleted, t.path("e"))
	equal(children(b, t.root), []string{"p"})
	c.unblock()
	until("the expiry event", func() bool { return atomic.LoadInt32(&c.expired) == 1 })
	equal((<-mine).Err, zk.ErrSessionExpired)
	c.awaitSession(2) // This client opens a new session by itself.
	if c.SessionID() == session {
		fail("the expired session came back")
	}
	create(c, t.path("e"), "", zk.FlagEphemeral)
}

// Many clients use one lock. Two of them never hold it at the same time, and no update under the lock is lost.
func lockExcludes(t *test) {
	const clients, rounds = 6, 10
	first := t.connect(10 * time.Second)
	create(first, t.root, "", 0)
	create(first, t.path("counter"), "0", 0)
	var holders int32
	together(clients, func(int) {
		c := t.connect(10 * time.Second)
		lock := zk.NewLock(c.Conn, t.path("locks/one"), open)
		for round := 0; round < rounds; round++ {
			must(lock.Lock())
			wants(lock.Lock(), zk.ErrDeadlock)
			if atomic.AddInt32(&holders, 1) != 1 {
				fail("two clients hold the lock")
			}
			value, _ := get(c, t.path("counter"))
			number, _ := strconv.Atoi(value)
			_, err := c.Set(t.path("counter"), []byte(strconv.Itoa(number+1)), -1)
			must(err)
			atomic.AddInt32(&holders, -1)
			must(lock.Unlock())
		}
		wants(lock.Unlock(), zk.ErrNotLocked)
	})
	value, _ := get(first, t.path("counter"))
	equal(value, strconv.Itoa(clients*rounds))
	equal(len(children(first, t.path("locks/one"))), 0)
}

// When the holder of a lock dies, the waiting clients get it in the order in which they came.
func lockOfTheDead(t *test) {
	a := t.connect(3 * time.Second)
	create(a, t.root, "", 0)
	lock := zk.NewLock(a.Conn, t.path("lock"), open)
	must(lock.Lock())
	order := make(chan int, 4)
	errs := make(chan error, 4)
	for number := 0; number < 3; number++ {
		c := t.connect(10 * time.Second)
		go func(number int) {
			lock := zk.NewLock(c.Conn, t.path("lock"), open)
			if err := lock.Lock(); err != nil {
				errs <- err
				return
			}
			order <- number
			errs <- lock.Unlock()
		}(number)
		until("its place in the queue", func() bool { return len(children(a, t.path("lock"))) == number+2 })
	}
	equal(len(order), 0)
	a.block() // The holder hangs. The lock becomes free when its session expires.
	for number := 0; number < 3; number++ {
		select {
		case got := <-order:
			equal(got, number)
			must(<-errs)
		case err := <-errs:
			must(err)
		case <-time.After(3*3*time.Second + wait):
			fail("no client got the lock")
		}
	}
}

func words(t *test) {
	if secure != nil {
		panic(skip("the client sends four-letter words without TLS"))
	}
	c := t.connect(6 * time.Second)
	create(c, t.root, "", 0)
	conn, err := dial("tcp", address, wait)
	must(err)
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(wait))
	conn.Write([]byte("cons"))
	answer := make([]byte, 400)
	length, _ := conn.Read(answer)
	if strings.Contains(string(answer[:length]), "whitelist") {
		panic(skip("cons is not in the server's whitelist"))
	}
	equal(zk.FLWRuok([]string{address}, wait), []bool{true})
	clients, _ := zk.FLWCons([]string{address}, wait) // The error is expected: the client cannot parse lines of connections without a session, such as its own.
	for _, other := range clients[0].Clients {
		if other.SessionID == c.SessionID() {
			equal([]interface{}{other.Timeout, other.LastOperation}, []interface{}{int32(6000), "CREA"})
			return
		}
	}
	fail("the session is not among the %d listed ones", len(clients[0].Clients))
}

func runCase(what func(*test)) (verdict, why string) {
	name := name(what)
	t := &test{root: "/go-" + name + "-" + run}
	result := make(chan interface{}, 1)
	go func() {
		defer func() { result <- recover() }()
		what(t)
	}()
	var panicked interface{}
	select {
	case panicked = <-result:
	case <-time.After(caseTime):
		panicked = failure(fmt.Sprintf("did not end within %v", caseTime))
	}
	t.mutex.Lock()
	for _, c := range t.clients {
		go func(c *client) {
			defer func() { recover() }() // The connection may already be closed.
			c.Close()
		}(c)
	}
	t.mutex.Unlock()
	switch why := panicked.(type) {
	case nil:
		return "ok", ""
	case skip:
		return "skip", ": " + string(why)
	default:
		return "FAILED", fmt.Sprintf(": %v", why)
	}
}

func name(what func(*test)) string {
	full := runtime.FuncForPC(reflect.ValueOf(what).Pointer()).Name()
	return full[strings.LastIndex(full, ".")+1:]
}

func useTLS(trusted string) {
	pem, err := os.ReadFile(trusted)
	must(err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(pem)
	secure = &tls.Config{RootCAs: roots}
}

func main() {
	trusted := flag.String("trusted", "", "")
	flag.Parse()
	address = flag.Arg(0)
	filter := flag.Arg(1)
	if !strings.Contains(address, ":") {
		fmt.Fprintln(os.Stderr, "usage: go_client [-trusted FILE] HOST:PORT [FILTER]")
		os.Exit(2)
	}
	if *trusted != "" {
		useTLS(*trusted)
	}
	rand.Seed(time.Now().UnixNano())
	lines := make(chan []string)
	started := 0
	for _, what := range cases {
		if strings.Contains(name(what), filter) {
			started++
			go func(what func(*test)) {
				verdict, why := runCase(what)
				lines <- []string{verdict, name(what), why}
			}(what)
		}
	}
	counts := map[string]int{}
	for ; started > 0; started-- {
		line := <-lines
		counts[line[0]]++
		fmt.Println(line[0] + " " + line[1] + line[2])
	}
	fmt.Printf("%d ok, %d skipped, %d failed\n", counts["ok"], counts["skip"], counts["FAILED"])
	if counts["FAILED"] > 0 || counts["ok"] == 0 {
		os.Exit(1)
	}
}
