# shellcheck shell=bash
# The emulated machine: two NUMA nodes, NVMe and SCSI disks, a shared directory, and no network. Its files are in the
# working directory.

guest=${tools:?}/guest
qemu_pid=
nbdkit_pids=()

# wait_for SECONDS PID COMMAND...: waits until a command succeeds. It fails early if the process exits.
wait_for() {
  local deadline=$((SECONDS + $1))
  until "${@:3}"; do
    [ -d "/proc/$2" ] || return 1
    [ "$SECONDS" -lt "$deadline" ] || return 1
    sleep 0.2
  done
}

# add_disk NAME DEVICE: a disk named cut-* has a volatile write cache in nbdkit, which a power cut discards.
add_disk() {
  local image=disks/$1.img backend
  truncate --size 6G "$image"

  if [[ $1 == cut-* ]]; then
    rm -f "$1.sock" "$1.pid"
    nbdkit --exit-with-parent --unix "$1.sock" --pidfile "$1.pid" --filter=cache file "$image" \
      cache=writeback cache-min-block-size=4096 2>>nbdkit.log &
    nbdkit_pids+=($!)
    wait_for 60 $! test -s "$1.pid" || fail "nbdkit did not start: $(tail -n 1 nbdkit.log)"
    backend="nbd+unix:///?socket=$1.sock"
  else
    backend=$image,cache=unsafe,discard=unmap
  fi

  options+=(-drive "if=none,id=$1,format=raw,file=$backend" -device "$2,drive=$1")
}

# add_scsi NAME [PROPERTIES]
add_scsi() { add_disk "$1" "scsi-hd,bus=scsi.0,serial=$1,rotation_rate=1${2:+,$2}"; }

# add_image NAME FILE: the guest's writes to it are discarded.
add_image() {
  options+=(-drive "if=none,id=$1,format=raw,snapshot=on,file=$2" -device "virtio-blk-pci,bus=pcie.0,drive=$1")
}

# Each node has two cores with two threads, and two PCIe slots.
add_numa_node() {
  local node=$1 slot
  options+=(
    -object "memory-backend-ram,id=memory$node,size=1536M"
    -numa "node,nodeid=$node,memdev=memory$node,cpus=$((4 * node))-$((4 * node + 3))"
    -device "pxb-pcie,id=node$node,bus=pcie.0,bus_nr=$((64 + 64 * node)),numa_node=$node"
  )
  for slot in 0 1; do
    options+=(-device "pcie-root-port,id=node$node-slot$slot,bus=node$node,chassis=$((1 + 2 * node + slot))")
  done
}

add_ordinary_disks() {
  local name
  add_disk nvme-4kn nvme,bus=node0-slot0,serial=nvme-4kn,logical_block_size=4096,physical_block_size=4096
  add_disk nvme-512 nvme,bus=node1-slot0,serial=nvme-512,logical_block_size=512,physical_block_size=4096

  # One drive with two namespaces, under the kernel's native multipath.
  options+=(-device "nvme-subsys,id=subsystem,nqn=multipath")
  options+=(-device "nvme,id=multipath,bus=node1-slot1,serial=multipath,subsys=subsystem")
  add_disk ns1 nvme-ns,bus=multipath,nsid=1
  add_disk ns2 nvme-ns,bus=multipath,nsid=2

  add_scsi scsi-16k physical_block_size=16384
  for name in md-a md-b lvm btrfs surviving failing; do
    add_scsi "$name"
  done
}

add_volatile_disks() {
  local name
  # QEMU's NVMe drive ignores FUA, so even `dd oflag=direct,dsync` loses data on it. Only flushes work there.
  add_disk cut-nvme1 nvme,bus=node0-slot0,serial=cut-nvme1
  add_disk cut-nvme2 nvme,bus=node0-slot1,serial=cut-nvme2

  add_scsi cut-fua1 dpofua=on
  add_scsi cut-fua2 dpofua=on
  for name in cut-scsi{1..5} cut-xfs cut-layers-{a,b}; do
    add_scsi "$name"
  done
}

# boot KERNEL GROUP: every CPU slows the emulation, and so does systemd, so a group of cases gets only what it needs.
boot() {
  local linux=$guest/linux-$1 cpus=1 program=/share/hosts/guest/agent options=()
  case $2 in
  numa) cpus=8 ;;
  package)
    cpus=2
    program=/sbin/init
    ;;
  esac

  mkdir -p disks
  add_image root "$guest/root.img"
  add_image modules "$linux/modules.img"
  add_numa_node 0
  add_numa_node 1
  options+=(-device "virtio-scsi-pci,id=scsi,bus=pcie.0")
  if [ "$2" = power ]; then
    add_volatile_disks
  else
    add_ordinary_disks
  fi

  # These shorten the boot. With norandmaps, QEMU can reuse its translations of programs.
  local speedups="quiet mitigations=off tsc=reliable no_timer_check cryptomgr.notests nowatchdog norandmaps"
  rm -f share/{ready,job}

  # With thread=single, QEMU 7.2 sometimes leaves an NVMe queue unprocessed, until the guest gives up on the drive.
  exec_qemu -nodefaults -no-reboot -nic none -display none -serial file:console.log \
    -machine q35 -accel tcg,thread=multi -cpu Westmere,+rdrand -m 3G \
    -smp "$cpus,maxcpus=8,sockets=2,cores=2,threads=2" "${options[@]}" \
    -fsdev local,id=share,path=share,security_model=none -device virtio-9p-pci,bus=pcie.0,fsdev=share,mount_tag=share \
    -kernel "$linux/vmlinuz" -initrd "$linux/initrd" \
    -append "console=ttyS0 panic=-1 $speedups loglevel=5 nr_cpus=$cpus program=$program" &
  qemu_pid=$!

  if ! wait_for 600 "$qemu_pid" test -e share/ready; then
    tail -n 40 console.log
    fail "Linux $1 did not boot; see its console above"
  fi
}

exec_qemu() {
  local root=$guest/qemu libraries=lib/x86_64-linux-gnu
  export QEMU_MODULE_DIR=$root/usr/$libraries/qemu
  exec setpriv --pdeathsig KILL \
    "$root/$libraries/ld-linux-x86-64.so.2" --library-path "$root/$libraries:$root/usr/$libraries" \
    "$root/usr/bin/qemu-system-x86_64" -L "$root/usr/share/qemu" -L "$root/usr/share/seabios" "$@"
}

cut_power() {
  local pid
  for pid in $qemu_pid "${nbdkit_pids[@]}"; do
    kill -KILL "$pid" || true
    wait "$pid" || true
  done 2>/dev/null

  qemu_pid=
  nbdkit_pids=()
}

# call CASE FUNCTION: runs a function of a case in the guest, prints its output, and returns its status.
call() {
  rm -f share/{output,status}
  echo "$1 $2" >job
  mv job share/

  if ! wait_for 1200 "$qemu_pid" test -s share/status; then
    cat share/output
    echo "FAILED: the case timed out, or the guest crashed"
    return 1
  fi
  cat share/output
  return "$(<share/status)"
}
