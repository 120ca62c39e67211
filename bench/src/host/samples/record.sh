#!/bin/sh
# Prints what corral-bench reads about this machine from /proc and /sys, as a sample for the tests.
#
# Each line is "PATH = line of the file", "PATH -> target of the symbolic link", or "PATH/" for a directory.

file() {
    for path; do
        [ -f "$path" ] && real=$(readlink -f "$path") && sed "s|^|$real = |" "$path" 2>/dev/null
    done
}

# The lines of a long file in /proc that begin with one of the words.
lines() {
    name=$1
    shift
    for word; do
        sed -n "/^$word/{s|^|/proc/$name = |;p;}" "/proc/$name" | head -n 1
    done
}

link() {
    for path; do
        [ -L "$path" ] && echo "$(readlink -f "${path%/*}")/${path##*/} -> $(readlink "$path")"
    done
}

sed 's|^|/proc/self/mountinfo = |' /proc/self/mountinfo
sed 's|^|/proc/self/cgroup = |' /proc/self/cgroup
lines self/limits 'Max open files' 'Max locked memory'
lines self/status Seccomp:
lines cpuinfo 'model name' flags 'CPU implementer' 'CPU part'
lines meminfo MemTotal SwapTotal SwapFree
lines stat cpu
file /proc/cmdline /proc/pressure/* /proc/sys/kernel/osrelease /proc/sys/kernel/io_uring_disabled /proc/fs/ext4/*/options

system=/sys/devices/system
file $system/cpu/online $system/cpu/smt/active $system/cpu/cpu0/cpufreq/scaling_governor \
    $system/cpu/cpu0/cpufreq/scaling_driver $system/cpu/cpu0/cpufreq/energy_performance_preference \
    $system/cpu/cpu0/cpuidle/state*/name $system/cpu/cpu0/cpuidle/state*/latency \
    $system/cpu/cpu0/cpuidle/state*/disable $system/clocksource/clocksource0/*_clocksource \
    $system/node/node*/cpulist /sys/kernel/mm/transparent_hugepage/enabled \
    /sys/devices/virtual/dmi/id/sys_vendor /sys/devices/virtual/dmi/id/product_name
find /sys/fs/cgroup \( -name cpu.max -o -name cpu.stat -o -name io.max -o -name memory.max \
    -o -name 'cpu.cfs_*_us' -o -name memory.limit_in_bytes -o -name 'blkio.throttle.*_device' \) | while read -r path; do file "$path"; done

for device in /sys/class/block/*; do
    [ "$(cat "$device/size")" = 0 ] && continue
    link "/sys/dev/block/$(cat "$device/dev")" "$device" "$device/device" "$device/device/driver" "$device"/slaves/*
    for fact in ro cache_type device/state dev stat partition start dm/name dm/uuid loop/backing_file md/level md/raid_disks md/degraded \
        md/chunk_size md/sync_action md/bitmap/location device/model device/rev device/firmware_rev \
        device/device/numa_node device/power/pm_qos_latency_tolerance_us 'device/scsi_disk/*/cache_type' \
        queue/rotational queue/logical_block_size queue/physical_block_size queue/write_cache queue/fua \
        queue/scheduler queue/nr_requests queue/wbt_lat_usec queue/read_ahead_kb queue/discard_max_bytes; do
        file "$device"/$fact
    done
done
link /sys/fs/btrfs/*/devices/*
file /sys/fs/btrfs/*/devinfo/*/missing /sys/fs/btrfs/*/allocation/data/*/used_bytes /sys/class/nvme/*/transport
file /sys/class/scsi_host/*/link_power_management_policy

# Controllers: the paths of multipath NVMe, temperature sensors, PCIe links and interrupts.
link /sys/class/nvme-subsystem/*/nvme*
file /sys/class/hwmon/*/temp1_input /sys/class/hwmon/*/temp1_max /sys/class/hwmon/*/temp1_crit
for function in /sys/bus/pci/devices/*; do
    file "$function"/numa_node "$function"/irq "$function"/*_link_speed "$function"/*_link_width "$function"/msi_irqs/*
done
file /proc/irq/*/effective_affinity_list /proc/irq/*/smp_affinity_list
find /proc/irq -mindepth 2 -type d | sed 's|$|/|'
