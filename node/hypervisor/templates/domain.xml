<domain type="{{ kind }}">
  <name>{{ spec.vm }}</name>
  <uuid>{{ spec.vm }}</uuid>
  {%- if let Some(id) = generation_id %}
  <genid>{{ id }}</genid>
  {%- endif %}
  <title>{{ spec.title }}</title>
  {%- if !trial %}
  <metadata>
    {{ mark|safe }}
  </metadata>
  {%- endif %}
  {%- if let Some(room) = room %}
  <maxMemory slots="1" unit="KiB">{{ spec.memory.current.as_kib() + room }}</maxMemory>
  <memory unit="KiB">{{ spec.memory.current.as_kib() + room }}</memory>
  {%- else %}
  <memory unit="KiB">{{ spec.memory.most.as_kib() }}</memory>
  {%- endif %}
  <currentMemory unit="KiB">{{ spec.memory.current.as_kib() }}</currentMemory>
  {%- if !host_devices.dirs.is_empty() %}
  {#- virtiofsd reads and writes the guest's memory. #}
  <memoryBacking>
    <source type="memfd"/>
    <access mode="shared"/>
  </memoryBacking>
  {%- endif %}
  <vcpu placement="static" current="{{ spec.cpus.current }}">{{ spec.cpus.most }}</vcpu>
  {%- if x86 %}
  {#- All but the first can be taken away while the guest runs, not only those that came later. #}
  <vcpus>
    {%- for cpu in 0..spec.cpus.most %}
    <vcpu id="{{ cpu }}" enabled="{% if cpu < spec.cpus.current %}yes{% else %}no{% endif %}" hotpluggable="{% if cpu == 0 %}no{% else %}yes{% endif %}"/>
    {%- endfor %}
  </vcpus>
  {%- endif %}
  <iothreads>1</iothreads>
  <sysinfo type="smbios">
    <system>
      <entry name="manufacturer">{{ spec.smbios.manufacturer }}</entry>
      <entry name="product">{{ spec.smbios.product }}</entry>
      {%- if !spec.smbios.serial.is_empty() %}
      <entry name="serial">{{ spec.smbios.serial }}</entry>
      {%- endif %}
      <entry name="uuid">{{ spec.vm }}</entry>
    </system>
  </sysinfo>
  <os{% if uefi && loader.is_none() %} firmware="efi"{% endif %}>
    <type arch="{{ spec.arch }}" machine="{{ machine }}">hvm</type>
    {%- if let Some(loader) = loader %}
    <loader readonly="yes" type="pflash"{% if loader.secure %} secure="yes"{% endif %}>{{ loader.code }}</loader>
    {%- if let Some(template) = loader.template %}
    <nvram template="{{ template }}"/>
    {%- endif %}
    {%- else if uefi %}
    <firmware>
      {%- for feature in ["enrolled-keys", "secure-boot"] %}
      <feature enabled="{% if spec.extras.secure_boot %}yes{% else %}no{% endif %}" name="{{ feature }}"/>
      {%- endfor %}
    </firmware>
    {%- endif %}
    {%- for device in boot %}
    <boot dev="{{ device }}"/>
    {%- endfor %}
    <smbios mode="sysinfo"/>
  </os>
  <features>
    <acpi/>
    {%- if x86 %}
    <apic/>
    {%- endif %}
    {%- if let Some(loader) = loader %}
    {%- if loader.secure %}
    <smm state="on"/>
    {%- endif %}
    {%- endif %}
    {%- if hyperv %}
    <hyperv>
      <relaxed state="on"/>
      <vapic state="on"/>
      <spinlocks state="on" retries="8191"/>
      {%- if spec.extras.windows %}
      {#- None of these depends on the CPU's maker, so the guest can move. #}
      {%- for feature in ["vpindex", "runtime", "synic", "frequencies", "tlbflush", "ipi"] %}
      <{{ feature }} state="on"/>
      {%- endfor %}
      <stimer state="on">
        <direct state="on"/>
      </stimer>
      {%- endif %}
    </hyperv>
    {%- endif %}
  </features>
  {%- let is_one_socket = x86 && spec.extras.one_socket %}
  {#- With QEMU's 40 address bits, UEFI on Intel has no window for a card with 24 GB. Such a guest cannot move live anyway. #}
  {%- let has_all_bits = x86 && kind == "kvm" && !host_devices.pci.is_empty() %}
  {%- if let Some(model) = cpu_model %}
  <cpu mode="custom" match="exact">
    <model fallback="forbid">{{ model }}</model>
    {%- if is_one_socket %}
    <topology sockets="1" cores="{{ spec.cpus.most }}" threads="1"/>
    {%- endif %}
    {%- if has_all_bits %}
    <maxphysaddr mode="passthrough"/>
    {%- endif %}
    {%- for feature in cpu_features %}
    <feature policy="{{ feature.policy }}" name="{{ feature.name }}"/>
    {%- endfor %}
    {%- if room.is_some() %}
    <numa>
      <cell id="0" cpus="0-{{ spec.cpus.most - 1 }}" memory="{{ spec.memory.current.as_kib() }}" unit="KiB"/>
    </numa>
    {%- endif %}
  </cpu>
  {%- else if let Some(mode) = cpu_mode %}
  {%- if is_one_socket || has_all_bits || room.is_some() %}
  <cpu mode="{{ mode }}">
    {%- if is_one_socket %}
    <topology sockets="1" cores="{{ spec.cpus.most }}" threads="1"/>
    {%- endif %}
    {%- if has_all_bits %}
    <maxphysaddr mode="passthrough"/>
    {%- endif %}
    {%- if room.is_some() %}
    <numa>
      <cell id="0" cpus="0-{{ spec.cpus.most - 1 }}" memory="{{ spec.memory.current.as_kib() }}" unit="KiB"/>
    </numa>
    {%- endif %}
  </cpu>
  {%- else %}
  <cpu mode="{{ mode }}"/>
  {%- endif %}
  {%- endif %}
  {%- if !spec.extras.time_zone.is_none() %}
  <clock offset="timezone" timezone="{{ spec.extras.time_zone }}">
  {%- else %}
  <clock offset="{% if spec.inherited.local_clock %}localtime{% else %}utc{% endif %}">
  {%- endif %}
    {%- if hyperv %}
    <timer name="hypervclock" present="yes"/>
    {%- endif %}
    {%- if x86 %}
    <timer name="rtc" tickpolicy="catchup"/>
    <timer name="pit" tickpolicy="delay"/>
    <timer name="hpet" present="no"/>
    {%- endif %}
  </clock>
  <on_poweroff>destroy</on_poweroff>
  <on_reboot>restart</on_reboot>
  <on_crash>destroy</on_crash>
  {%- if x86 %}
  <pm>
    <suspend-to-mem enabled="no"/>
    <suspend-to-disk enabled="no"/>
  </pm>
  {%- endif %}
  <devices>
    {%- if self.ports > 0 %}
    <controller type="pci" index="0" model="pcie-root"/>
    {%- endif %}
    {%- for _ in 0..self.ports %}
    <controller type="pci" model="pcie-root-port"/>
    {%- endfor %}
    {{ root|safe }}
    {%- for disk in disks %}
    {{ disk|safe }}
    {%- endfor %}
    {%- if let Some(seed) = seed %}
    <disk type="file" device="disk">
      <driver name="qemu" type="raw"/>
      <source file="{{ seed }}"/>
      {#- Otherwise virt-aa-helper opens the file to look for a backing file, which AppArmor denies for this name. #}
      <backingStore/>
      <target dev="{{ seed_target }}" bus="virtio"/>
      <readonly/>
    </disk>
    {%- endif %}
    {%- if spec.disk_bus == DiskBus::Scsi %}
    <controller type="scsi" index="0" model="virtio-scsi">
      <driver{{ self::virtio(spec)|safe }}/>
    </controller>
    {%- else if scsi %}
    <controller type="scsi" index="0" model="virtio-scsi"/>
    {%- endif %}
    {%- for cd in cds %}
    {{ cd|safe }}
    {%- endfor %}
    {{- host_devices|safe }}
    {%- if spec.extras.tpm %}
    <tpm model="tpm-crb">
      <backend type="emulator" version="2.0"/>
    </tpm>
    {%- endif %}
    {%- if !trial %}
    {%- if bridges_first %}
    {%- for card in cards %}
    {{ card|safe }}
    {%- endfor %}
    {%- endif %}
    {%- if !spec.extras.lacks_cluster_card %}
    <interface type="network">
      <mac address="{{ spec.nic.mac }}"/>
      <source network="{{ spec.nic.network }}"/>
      <model type="{{ spec.card_model }}"/>
      {%- if card_queues > 0 %}
      <driver queues="{{ card_queues }}"/>
      {%- endif %}
      <mtu size="{{ spec.nic.mtu }}"/>
      <filterref filter="{{ spec.nic.filter }}">
        <parameter name="IP" value="{{ spec.nic.ip }}"/>
        {%- for address in spec.extras.further_addresses.iter() %}
        <parameter name="IP" value="{{ address }}"/>
        {%- endfor %}
      </filterref>
      {%- let rate = spec.extras.net_rate %}
      {%- include "bandwidth.xml" %}
    </interface>
    {%- endif %}
    {%- if !bridges_first %}
    {%- for card in cards %}
    {{ card|safe }}
    {%- endfor %}
    {%- endif %}
    {%- endif %}
    <serial type="pty">
      <log file="{{ serial_log }}" append="on"/>
      <target port="0"/>
    </serial>
    <console type="pty">
      <log file="{{ serial_log }}" append="on"/>
      <target type="serial" port="0"/>
    </console>
    {%- if spec.agent %}
    <channel type="unix">
      <target type="virtio" name="org.qemu.guest_agent.0"/>
    </channel>
    {%- endif %}
    {#- A screen for installers. Nothing listens: a viewer gets a descriptor through libvirt, and so through waifud only. The
        tablet's pointer is where the viewer's is; on xHCI it costs an idle guest nothing. #}
    <controller type="usb" index="0" model="qemu-xhci"/>
    <input type="tablet" bus="usb"/>
    {%- if !x86 %}
    <input type="keyboard" bus="usb"/>
    {%- endif %}
    <graphics type="vnc">
      <listen type="none"/>
    </graphics>
    <video>
      {%- if !x86 %}
      <model type="virtio"/>
      {%- else if let Some(size) = spec.extras.video_memory.get() %}
      <model type="vga" vram="{{ size.as_kib() }}"/>
      {%- else %}
      <model type="vga"/>
      {%- endif %}
    </video>
    {#- It does not give back by itself what it was told to take: who made a guest smaller would never see it stay so. #}
    <memballoon model="virtio" freePageReporting="on">
      <stats period="10"/>
    </memballoon>
    {%- if let Some(room) = room %}
    <memory model="virtio-mem">
      <target>
        <size unit="KiB">{{ room }}</size>
        <node>0</node>
        <block unit="KiB">2048</block>
        <requested unit="KiB">0</requested>
      </target>
    </memory>
    {%- endif %}
    <rng model="virtio">
      <backend model="random">/dev/urandom</backend>
    </rng>
    {%- if x86 %}
    <panic model="isa"/>
    {%- endif %}
  </devices>
  {%- if let Some(uuid) = spec.system_uuid %}
  {#- libvirt refuses a UUID in sysinfo that differs from the domain's. QEMU takes the last one on its command line. #}
  <qemu:commandline xmlns:qemu="http://libvirt.org/schemas/domain/qemu/1.0">
    <qemu:arg value="-smbios"/>
    <qemu:arg value="type=1,uuid={{ uuid }}"/>
  </qemu:commandline>
  {%- endif %}
</domain>
