<disk type="{{ kind.0 }}" device="disk">
      <driver name="qemu" type="{{ format }}" cache="{{ cache }}" discard="unmap" detect_zeroes="unmap"
      {%- if has_io_uring %} io="io_uring"{% endif %}{{ virtio|safe }}
      {%- if remote.is_some() || is_on_share %} error_policy="stop" rerror_policy="stop"{% endif %}/>
      {%- if let Some(remote) = remote %}
      <source protocol="rbd" name="{{ remote.image }}">
        <config file="{{ remote.access.config.display() }}"/>
        <auth username="{{ remote.access.user }}">
          <secret type="ceph" usage="{{ self::ceph_secret(remote.access) }}"/>
        </auth>
      </source>
      {%- else %}
      <source {{ kind.1 }}="{{ path }}"/>
      {%- endif %}
      <target dev="{{ target }}" bus="{{ bus }}"/>
      {%- if !limit.is_none() %}
      <iotune>
        <total_bytes_sec>{{ limit.bytes }}</total_bytes_sec>
        <total_iops_sec>{{ limit.operations }}</total_iops_sec>
        <group_name>{{ DiskLimit::GROUP }}</group_name>
      </iotune>
      {%- endif %}
      {%- if let Some(serial) = serial %}
      <serial>{{ serial }}</serial>
      {%- endif %}
      {%- if let Some((controller, unit)) = address %}
      <address type="drive" controller="{{ controller }}" bus="0" target="0" unit="{{ unit }}"/>
      {%- endif %}
    </disk>
