import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.retry.RetryUntilElapsed;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.Watcher;
import org.apache.zookeeper.admin.ZooKeeperAdmin;
import org.apache.zookeeper.data.Stat;

/**
 * Reconfigures ensembles with {@code ZooKeeperAdmin} and with Curator, and checks that Curator's {@code EnsembleTracker}
 * follows every change and that its session survives them.
 *
 * <pre>java Reconfiguration 'LINE,LINE,LINE,LINE [LINE,LINE,LINE,LINE ...]'</pre>
 *
 * Each ensemble is given as the lines of its servers 1 to 4, as servers print them. Servers 1 to 3 are its participants, before
 * and afterwards. Server 1 leads at first, and server 4 follows without a vote. Every client must be allowed to reconfigure.
 */
public final class Reconfiguration {
    private static final int SESSION_MS = 30_000;

    private final List<String> lines;

    private Reconfiguration(String ensemble) {
        lines = List.of(ensemble.split(","));
    }

    public static void main(String[] arguments) throws Exception {
        Suite suite = new Suite();
        String[] ensembles = arguments[0].split(" ");
        for (String ensemble : ensembles) {
            Reconfiguration test = new Reconfiguration(ensemble);
            suite.add("ensemble-of-" + test.address(1), test::run);
        }
        System.exit(suite.run(ensembles.length, "") == 0 ? 0 : 1);
    }

    private String line(int id) {
        return lines.get(id - 1);
    }

    private String address(int id) {
        return line(id).substring(line(id).indexOf(';') + 1);
    }

    private void run() throws Exception {
        RetryUntilElapsed retry = new RetryUntilElapsed(Suite.WAIT_SECONDS * 1000, 20);
        try (CuratorFramework curator = CuratorFrameworkFactory.newClient(address(1), SESSION_MS, SESSION_MS, retry)) {
            curator.start();
            awaitTracked(curator, 1, 2, 3);
            curator.create().withMode(CreateMode.EPHEMERAL).forPath("/curator");
            long session = curator.checkExists().forPath("/curator").getEphemeralOwner();

            addAndRemoveServer4(curator);
            // Apache's followers drop their clients at a handover before they reply, so the leader is asked.
            try (ZooKeeperAdmin admin = admin(1)) {
                admin.reconfigure(null, "1", null, -1, null);
            }
            awaitTracked(curator, 2, 3);
            // This write needs the new leader.
            curator.setData().forPath("/curator");
            curator.reconfig().joining(line(1)).forEnsemble();
            awaitTracked(curator, 1, 2, 3);
            addAndRemoveServer4(curator);

            Suite.equal(curator.checkExists().forPath("/curator").getEphemeralOwner(), session, "the owner of the ephemeral node");
            Suite.equal(curator.getZookeeperClient().getZooKeeper().getSessionId(), session, "Curator's session");
        }
    }

    private ZooKeeperAdmin admin(int id) throws Exception {
        ZooKeeperAdmin admin = new ZooKeeperAdmin(address(id), SESSION_MS, event -> { });
        Suite.waitFor("a session at server " + id, () -> admin.getState().isConnected());
        return admin;
    }

    private void addAndRemoveServer4(CuratorFramework curator) throws Exception {
        try (ZooKeeperAdmin admin = admin(1)) {
            CompletableFuture<Watcher.Event.EventType> event = new CompletableFuture<>();
            long before = version(admin.getConfig(fired -> event.complete(fired.getType()), null));
            Suite.thrown(KeeperException.BadVersionException.class, "another version",
                () -> admin.reconfigure(line(4), null, null, before + 1, null));
            Suite.thrown(KeeperException.BadArgumentsException.class, "no participants",
                () -> admin.reconfigure(null, "1,2,3", null, before, null));

            Stat stat = new Stat();
            byte[] added = admin.reconfigure(List.of(line(4)), null, null, before, stat);
            Suite.equal(text(added), String.join("\n", lines) + "\nversion=" + Long.toHexString(stat.getMzxid()), "the reply");
            Suite.equal(text(admin.getConfig(false, null)), text(added), "the node");
            Suite.equal(event.get(Suite.WAIT_SECONDS, TimeUnit.SECONDS), Watcher.Event.EventType.NodeDataChanged, "the event");
            awaitTracked(curator, 1, 2, 3, 4);

            CompletableFuture<Integer> reply = new CompletableFuture<>();
            admin.reconfigure(null, null, lines.subList(0, 3), version(added),
                (code, path, context, data, after) -> reply.complete(code), null);
            Suite.equal(reply.get(Suite.WAIT_SECONDS, TimeUnit.SECONDS), 0, "the code of the asynchronous request");
            awaitTracked(curator, 1, 2, 3);
        }
    }

    /** Waits until Curator's connection string has exactly these servers. */
    private void awaitTracked(CuratorFramework curator, int... ids) throws Exception {
        Set<String> wanted = IntStream.of(ids).mapToObj(this::address).collect(Collectors.toSet());
        Suite.waitFor(() -> wanted + " instead of " + connectionString(curator), Suite.WAIT_SECONDS,
            () -> Set.of(connectionString(curator).split(",")).equals(wanted));
    }

    private static String connectionString(CuratorFramework curator) {
        return curator.getZookeeperClient().getCurrentConnectionString();
    }

    private static String text(byte[] configuration) {
        return new String(configuration, StandardCharsets.UTF_8);
    }

    private static long version(byte[] configuration) {
        String text = text(configuration);
        return Long.parseLong(text.substring(text.lastIndexOf('=') + 1), 16);
    }
}
