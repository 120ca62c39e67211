//! Tests of the table of keys: it is complete and consistent, and similar names are suggested.

use super::*;

/// The keys in the tables of Apache's administrator's guide. For a family of keys, an example of each
/// documented member.
const APACHE: &str = "
    dataDir dataLogDir clientPort clientPortAddress secureClientPort secureClientPortAddress tickTime initLimit
    syncLimit connectToLearnerMasterLimit minSessionTimeout maxSessionTimeout maxClientCnxns maxCnxns
    clientPortListenBacklog server.1 group.1 weight.1 peerType electionAlg leaderServes standaloneEnabled
    reconfigEnabled dynamicConfigFile quorumListenOnAllIPs observerMasterPort syncEnabled autopurge.snapRetainCount
    autopurge.purgeInterval localSessionsEnabled localSessionsUpgradingEnabled oraclePath quorum.cnxn.threads.size
    version observer.syncEnabled

    preAllocSize snapCount snapSizeLimitInKb txnLogSizeLimitInKb commitLogCount snapshotSizeFactor forceSync
    fsync.warningthresholdms flushDelay maxWriteQueuePollTime maxBatchSize snapshot.compression.method
    snapshot.trust.empty datadir.autocreate db.autocreate digest.enabled closeSessionTxn.enabled
    serializeLastProcessedZxid.enabled forceSnapshotSync leader.maxConcurrentSnapSyncs leader.maxConcurrentDiffSyncs

    jute.maxbuffer jute.maxbuffer.extrasize enforceQuota extendedTypesEnabled emulate353TTLNodes
    znode.container.checkIntervalMs znode.container.maxPerMinute znode.container.maxNeverUsedIntervalMs skipACL
    enableEagerACLCheck readonlymode.enabled watchManagerName watcherCleanThreadsNum watcherCleanThreshold
    watcherCleanIntervalInSeconds maxInProcessingDeadWatchers bitHashCacheSize maxResponseCacheSize
    maxGetChildrenResponseCacheSize

    globalOutstandingLimit request_throttle_max_requests request_throttle_stall_time request_throttle_drop_stale
    request_stale_connection_check request_stale_latency_check request_throttler.shutdownTimeout
    throttled_op_wait_time largeRequestMaxBytes largeRequestThreshold connection_throttle_tokens
    connection_throttle_fill_time connection_throttle_fill_count connection_throttle_freeze_time
    connection_throttle_drop_increase connection_throttle_drop_decrease connection_throttle_decrease_ratio
    connection_throttle_weight_enabled connection_throttle_global_session_weight
    connection_throttle_local_session_weight connection_throttle_renew_session_weight
    netty.advancedFlowControl.enabled netty.server.outstandingHandshake.limit
    netty.server.earlyDropSecureConnectionHandshakes nio.numSelectorThreads nio.numWorkerThreads
    nio.directBufferBytes nio.sessionlessCnxnTimeout nio.shutdownTimeout commitProcessor.numWorkerThreads
    commitProcessor.maxReadBatchSize commitProcessor.maxCommitBatchSize commitProcessor.shutdownTimeout
    serverCnxnFactory intBufferStartingSizeBytes tcpKeepAlive clientTcpKeepAlive

    cnxTimeout quorumCnxnTimeoutMs electionPortBindRetry fastleader.minNotificationInterval
    fastleader.maxNotificationInterval leader.maxTimeToWaitForEpoch leaderConnectDelayDuringRetryMs
    leader.closeSocketAsync learner.closeSocketAsync learner.asyncSending leader.ackLoggingFrequency
    forward_learner_requests_to_commit_processor_disabled follower.skipLearnerRequestToNextProcessor
    observer.reconnectDelayMs observer.election.DelayMs observerMaster.sizeLimit multiAddress.enabled
    multiAddress.reachabilityCheckTimeoutMs multiAddress.reachabilityCheckEnabled leader.nodelay follower.nodelay

    DigestAuthenticationProvider.enabled DigestAuthenticationProvider.superDigest
    DigestAuthenticationProvider.digestAlg IPAuthenticationProvider.usexforwardedfor
    X509AuthenticationProvider.superUser zookeeper.superUser superUser authProvider authProvider.1 ensembleAuthName
    sessionRequireClientSASLAuth enforce.auth.enabled enforce.auth.schemes allowSaslFailedClients letAnySaslUserDoX
    kerberos.removeHostFromPrincipal security.auth_to_local quorum.auth.enableSasl quorum.auth.serverRequireSasl
    quorum.auth.learnerRequireSasl quorum.auth.learner.saslLoginContext quorum.auth.server.saslLoginContext
    quorum.auth.kerberos.servicePrincipal sslQuorum portUnification sslQuorumReloadCertFiles client.portUnification
    client.certReload ssl.keyStore.location ssl.keyStore.password ssl.keyStore.passwordPath ssl.keyStore.type
    ssl.trustStore.location ssl.trustStore.password ssl.trustStore.passwordPath ssl.trustStore.type ssl.protocol
    ssl.enabledProtocols ssl.ciphersuites ssl.context.supplier.class ssl.hostnameVerification
    ssl.clientHostnameVerification ssl.allowReverseDnsLookup ssl.crl ssl.ocsp ssl.clientAuth
    ssl.handshakeDetectionTimeoutMillis ssl.authProvider ssl.sslProvider ssl.quorum.keyStore.passwordPath fips-mode
    audit.enable audit.impl.class kerberos.shutdownTimeoutMs ssl.client.keyStore.type ssl.server.trustStore.location
    ssl.quorum.client.keyStore.passwordPath ssl.quorum.server.trustStore.password

    4lw.commands.whitelist admin.enableServer admin.serverAddress admin.serverPort admin.commandURL
    admin.idleTimeout admin.httpVersion admin.portUnification admin.forceHttps admin.needClientAuth
    admin.rateLimiterIntervalInMS admin.snapshot.enabled admin.restore.enabled metricsProvider.className
    metricsProvider.httpHost metricsProvider.httpPort metricsProvider.exportJvmInfo metricsProvider.numWorkerThreads
    metricsProvider.maxQueueSize metricsProvider.workerShutdownTimeoutMs jvm.pause.monitor
    jvm.pause.info-threshold.ms jvm.pause.warn-threshold.ms jvm.pause.sleep.time.ms messageTracker.Enabled
    messageTracker.BufferSize pathStats.enabled pathStats.slotCapacity pathStats.slotDuration pathStats.maxDepth
    pathStats.sampleRate pathStats.initialDelay pathStats.delay pathStats.topPathMax";

#[test]
fn every_apache_key_is_known() {
    let missing: Vec<&str> = APACHE.split_whitespace().filter(|key| find(key).is_none()).collect();
    assert!(missing.is_empty(), "{missing:?}");
}

#[test]
fn the_table_is_consistent() {
    for (index, key) in KEYS.iter().enumerate() {
        assert!(KEYS[..index].iter().all(|other| other.name != key.name), "{} is listed twice", key.name);
        match key.support {
            KeySupport::Supported { default, doc } => {
                assert!(default.contains('(') || key.kind.wrong(default).is_none(), "{}: {default}", key.name);
                assert!(!doc.is_empty(), "{}: {doc}", key.name);
                assert!(!doc.contains('\n'), "{}: {doc}", key.name);
                assert!(!doc.ends_with('.'), "{}: {doc}", key.name);
            }
            KeySupport::Refused { except: Some(value), .. } => {
                assert_eq!(key.kind.wrong(value), None, "{}", key.name)
            }
            _ => {}
        }
    }
}

#[test]
fn a_family_needs_a_suffix_and_an_exact_key_takes_precedence() {
    assert!(find("server.").is_none());
    assert!(find("server").is_none());
    assert!(find("ssl.").is_none());
    assert_eq!(find("server.12").unwrap().name, "server.*");
    assert_eq!(find("metricsProvider.other").unwrap().name, "metricsProvider.*");
    assert_eq!(find("metricsProvider.maxQueueSize").unwrap().name, "metricsProvider.maxQueueSize");
}

#[test]
fn kinds_accept_and_reject_values() {
    let port = Kind::Int(0, 65_535);
    for (kind, good) in [
        (Kind::Bool, "TRUE"),
        (Kind::Role(&["observer"]), "Observer"),
        (Kind::Interval, "-1"),
        (Kind::Interval, "24H"),
        (Kind::Interval, "90000ms"),
        (Kind::YesNo, "No"),
        (port, "0xffff"),
        (Kind::Number, "-0.5"),
        (Kind::Processors, "off"),
        (Kind::Processors, "2-5, 8"),
        (Kind::History, "no"),
        (Kind::History, "00ff00ff00ff00FF"),
    ] {
        assert_eq!(kind.wrong(good), None, "{good}");
    }
    for (kind, bad) in [
        (Kind::Bool, "yes"),
        (Kind::Interval, "daily"),
        (Kind::Interval, "h"),
        (Kind::Number, "NaN"),
        (Kind::Path, ""),
        (Kind::Processors, "on"),
        (Kind::History, "yes"),
        (Kind::History, "+0ff00ff00ff00ff"),
    ] {
        assert_eq!(kind.wrong(bad), Some("is invalid"), "{bad}");
    }
    for bad in ["", "0x", "0x-1", "1.5", "1 2", "99999999999999999999"] {
        assert_eq!(port.wrong(bad), Some("is not a whole number"), "{bad}");
    }
    assert_eq!((port.wrong("-1"), port.wrong("65536")), (Some("is out of range"), Some("is out of range")));
}

#[test]
fn the_guides_names_lead_to_known_keys() {
    assert!(GUIDE.iter().all(|(name, known)| find(name).is_none() && find(known).is_some()));
}

#[test]
fn similar_keys_are_suggested() {
    for (key, meant) in [
        ("clientPrt", "clientPort"),
        ("clientport", "clientPort"),
        ("DATADIR", "dataDir"),
        ("dataDri", "dataDir"),
        ("datalogdir", "dataLogDir"),
        ("log.pipelinDepth", "log.pipelineDepth"),
        ("log.synch", "log.sync"),
        ("log.blocksize", "log.blockBytes"),
        ("coreThread", "coreThreads"),
        ("maxClientCnxn", "maxClientCnxns"),
        ("maxClientConnections", "maxClientCnxns"),
        ("tick_time", "tickTime"),
        ("4lw.command.whitelist", "4lw.commands.whitelist"),
        ("zookeeper.forceSync", "forceSync"),
        ("timeTick", "tickTime"),
        ("initialLimit", "initLimit"),
        ("port_client", "clientPort"),
        ("server1", "server.*"),
        ("connectionMaxTokens", "connection_throttle_tokens"),
        ("ssl.keystore.location", "ssl.keyStore.location"),
    ] {
        assert_eq!(nearest(key), Some(meant), "{key}");
    }
    for key in "x threads heapSize com.example.thing log.compression snapshots initialConfig ÄÖÜ".split(' ') {
        assert_eq!(nearest(key), None, "{key}");
    }
}
