# RabbitMQ's ra, with the work of raft_ends.py. Each line of stdin is a command, each answer one line
# of JSON. The logs are synced as ra does by default.
defmodule Total do
  def init(_config), do: 0
  def apply(_meta, _command, count), do: {count + 1, :ok}
end

defmodule Raft do
  @payload :binary.list_to_bin(Enum.to_list(0..255))

  def server(node, cluster \\ "bench"), do: {String.to_atom(cluster), String.to_atom(node)}

  def now(), do: System.monotonic_time(:microsecond)

  def timed(count, work) do
    began = now()
    work.()
    (now() - began) / 1.0e6 / count
  end

  # Members.

  # The library dets reports repairs to the process "user", which would print them between answers.
  def silent() do
    Process.unregister(:user)
    Process.register(spawn(&answer_io/0), :user)
  end

  def answer_io() do
    receive do
      {:io_request, from, ref, _} -> send(from, {:io_reply, ref, :ok})
    end

    answer_io()
  end

  def start(folder) do
    silent()
    File.mkdir_p!(Path.join(folder, to_string(node())))
    Application.load(:ra)
    Application.put_env(:ra, :data_dir, String.to_charlist(folder))
    {:ok, _} = Application.ensure_all_started(:ra)
    {:ok, _} = :ra_system.start(:ra_system.default_config())
    true
  end

  def restart() do
    :ok = :ra.restart_server(:default, server(to_string(node())))
    true
  end

  def form(cluster, nodes) do
    members = Enum.map(nodes, &server(&1, cluster))
    {:ok, _, []} = :ra.start_cluster(:default, elem(hd(members), 0), {:module, Total, %{}}, members)
    true
  end

  def memory() do
    Enum.each(Process.list(), &:erlang.garbage_collect/1)
    :erlang.memory(:total)
  end

  # Callers.

  def connect(nodes) do
    Enum.each(nodes, fn node -> true = Node.connect(String.to_atom(node)) end)
    true
  end

  def find(nodes) do
    case until_answered(Enum.map(nodes, &server/1)) do
      {_, node} -> ~s("#{node}")
    end
  end

  def until_answered(servers) do
    found =
      Enum.find_value(servers, fn one ->
        case :ra.process_command(one, @payload, 100) do
          {:ok, :ok, leader} -> leader
          _ -> nil
        end
      end)

    found || until_answered(servers, Process.sleep(2))
  end

  def until_answered(servers, :ok), do: until_answered(servers)

  def stopped(signal, pid, others) do
    timed(1, fn ->
      System.cmd("kill", ["-" <> signal, pid])
      until_answered(Enum.map(others, &server/1))
    end)
  end

  def callers(leader, callers, count) do
    me = self()

    timed(callers * count, fn ->
      Enum.each(1..callers, fn _ ->
        spawn_link(fn ->
          Enum.each(1..count, fn _ ->
            {:ok, :ok, _} = :ra.process_command(server(leader), @payload, 60_000)
          end)

          send(me, :done)
        end)
      end)

      Enum.each(1..callers, fn _ -> receive(do: (:done -> :ok)) end)
    end)
  end

  def pipeline(leader, window, count) do
    timed(count, fn ->
      send_some(leader, min(window, count))
      pump(leader, count - min(window, count), count)
    end)
  end

  def send_some(_leader, 0), do: :ok

  def send_some(leader, count) do
    :ra.pipeline_command(server(leader), @payload, count, :normal)
    send_some(leader, count - 1)
  end

  def pump(_leader, _unsent, 0), do: :ok

  def pump(leader, unsent, left) do
    receive do
      {:ra_event, _, {:applied, applied}} ->
        done = length(applied)
        send_some(leader, min(unsent, done))
        pump(leader, unsent - min(unsent, done), left - done)
    end
  end

  def command(["ready"]), do: ~s("#{System.version()}")
  def command(["pid"]), do: System.pid()
  def command(["start", folder]), do: start(folder)
  def command(["restart"]), do: restart()
  def command(["form", cluster | nodes]), do: form(cluster, nodes)
  def command(["memory"]), do: memory()
  def command(["connect" | nodes]), do: connect(nodes)
  def command(["find" | nodes]), do: find(nodes)
  def command(["stopped", signal, pid | others]), do: stopped(signal, pid, others)

  def command([work, leader, width, count]) do
    [width, count] = Enum.map([width, count], &String.to_integer/1)

    case work do
      "callers" -> callers(leader, width, count)
      "pipeline" -> pipeline(leader, width, count)
    end
  end

  def main() do
    case IO.gets("") do
      line when is_binary(line) ->
        IO.puts(command(String.split(line)))
        main()

      _ ->
        System.halt(0)
    end
  end
end

:logger.set_primary_config(:level, :none)
Raft.main()
