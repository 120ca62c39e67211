import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.leader.LeaderLatchListener;
import org.apache.curator.retry.RetryForever;

/**
 * usage: LockRivals HOLDER_HOST:PORT RIVAL_HOST:PORT
 *
 * Two Curator clients that compete for one LeaderLatch, for `tests/interop/lock_holders.rs`. They share a process so
 * that they share a clock.
 *
 * The program prints `ready` when the holder has the lock and the rival waits for it. A line on its standard input
 * marks the fault. It then prints the milliseconds from the fault until the holder stopped, and until the rival got the
 * lock. It fails if either does not happen.
 */
public class LockRivals {
    static final int HOLDER_TIMEOUT_MS = 6_000;
    /** The rival's session must survive an election that begins only after `syncLimit`. */
    static final int RIVAL_TIMEOUT_MS = 40_000;
    static final int WAIT_MAX_S = 60;

    static class Contender implements LeaderLatchListener {
        final String name;
        final CuratorFramework curator;
        final LeaderLatch latch;
        /** When it first got the lock, and when it first stopped, by `System.nanoTime`. */
        final CompletableFuture<Long> acquired = new CompletableFuture<>();
        final CompletableFuture<Long> stopped = new CompletableFuture<>();

        Contender(String name, String server, int timeoutMs) throws Exception {
            this.name = name;
            // Curator would otherwise take the other members' addresses from the ensemble's configuration.
            curator = CuratorFrameworkFactory.builder().connectString(server).ensembleTracker(false)
                .sessionTimeoutMs(timeoutMs).retryPolicy(new RetryForever(100)).build();
            curator.start();
            if (!curator.blockUntilConnected(WAIT_MAX_S, TimeUnit.SECONDS)) {
                throw new TimeoutException("the " + name + " cannot connect");
            }
            int granted = curator.getZookeeperClient().getZooKeeper().getSessionTimeout();
            if (granted != timeoutMs) {
                throw new IllegalStateException("the " + name + " has a session timeout of " + granted + " ms");
            }

            latch = new LeaderLatch(curator, "/lock", name);
            latch.addListener(this);
            latch.start();
        }

        public void isLeader() {
            acquired.complete(System.nanoTime());
        }

        public void notLeader() {
            stopped.complete(System.nanoTime());
        }

        long await(CompletableFuture<Long> event, String what) throws Exception {
            try {
                return event.get(WAIT_MAX_S, TimeUnit.SECONDS);
            } catch (TimeoutException error) {
                throw new TimeoutException("the " + name + " never " + what);
            }
        }

        void awaitQueued() throws Exception {
            long began = System.nanoTime();
            while (latch.getOurPath() == null) {
                if (System.nanoTime() - began > TimeUnit.SECONDS.toNanos(WAIT_MAX_S)) {
                    throw new TimeoutException("the " + name + " never asked for the lock");
                }
                Thread.sleep(5);
            }
        }
    }

    public static void main(String[] arguments) throws Exception {
        Contender holder = new Contender("holder", arguments[0], HOLDER_TIMEOUT_MS);
        holder.await(holder.acquired, "got the lock");
        Contender rival = new Contender("rival", arguments[1], RIVAL_TIMEOUT_MS);
        rival.awaitQueued();

        System.out.println("ready");
        new BufferedReader(new InputStreamReader(System.in)).readLine();
        long fault = System.nanoTime();

        long stopped = holder.await(holder.stopped, "stopped");
        // If its member recovers in time, the holder would otherwise get the lock back, or delete its node.
        holder.curator.close();
        long acquired = rival.await(rival.acquired, "got the lock");
        System.out.println((stopped - fault) / 1e6 + " " + (acquired - fault) / 1e6);
    }
}
