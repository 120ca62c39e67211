import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.concurrent.Callable;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.leader.LeaderLatchListener;
import org.apache.curator.retry.RetryNTimes;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.Watcher;
import org.apache.zookeeper.ZooDefs;
import org.apache.zookeeper.ZooKeeper;

/**
 * usage: FailoverClient HOST:PORT plain|latch
 *
 * A client that writes once for each line of its standard input. `tests/interop/failover.rs` sends the lines, and
 * describes the answers. With `latch`, it writes only while it leads a LeaderLatch, and counts how often it lost that.
 */
public class FailoverClient {
    static final int TIMEOUT_MS = 30_000;
    static final AtomicInteger interruptions = new AtomicInteger();
    static ZooKeeper handle;

    public static void main(String[] arguments) throws Exception {
        Callable<Integer> write = arguments[1].equals("latch") ? latch(arguments[0]) : plain(arguments[0]);
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        while (input.readLine() != null) {
            int version;
            try {
                version = write.call();
            } catch (KeeperException error) {
                version = -1;
            }
            System.out.println(version + " " + interruptions.get());
        }
    }

    static Callable<Integer> plain(String server) throws Exception {
        Watcher watcher = event -> {
            if (event.getState() == Watcher.Event.KeeperState.Disconnected) {
                interruptions.incrementAndGet();
            }
        };
        handle = new ZooKeeper(server, TIMEOUT_MS, watcher);
        handle.create("/java", null, ZooDefs.Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT);

        return () -> {
            if (!handle.getState().isAlive()) {
                handle = new ZooKeeper(server, TIMEOUT_MS, watcher);
            }
            return handle.setData("/java", null, -1).getVersion();
        };
    }

    static Callable<Integer> latch(String server) throws Exception {
        // Curator would otherwise take the other members' addresses from the ensemble's configuration.
        CuratorFramework curator = CuratorFrameworkFactory.builder().connectString(server).ensembleTracker(false)
            .sessionTimeoutMs(TIMEOUT_MS).retryPolicy(new RetryNTimes(1, 100)).build();
        curator.start();
        curator.create().forPath("/curator");

        LeaderLatch latch = new LeaderLatch(curator, "/latch");
        latch.addListener(new LeaderLatchListener() {
            public void isLeader() {}

            public void notLeader() {
                interruptions.incrementAndGet();
            }
        });
        latch.start();
        latch.await();

        return () -> latch.hasLeadership() ? curator.setData().forPath("/curator").getVersion() : -1;
    }
}
